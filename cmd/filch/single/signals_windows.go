package single

import "os"

var forwardedSignals = []os.Signal{os.Interrupt}

// forwardSignals drops all signals, because the console has already sent them to the command.
func forwardSignals(signals <-chan os.Signal, _ chan<- os.Signal) {
	for range signals {
	}
}
