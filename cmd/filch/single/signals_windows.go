package single

import "os"

var forwardedSignals = []os.Signal{os.Interrupt}

// forwardSignals drops signals: the console has sent them to the command, too.
func forwardSignals(signals <-chan os.Signal, _ chan<- os.Signal) {
	for range signals {
	}
}
