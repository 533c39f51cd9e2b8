package command

import "errors"

// lockScratch takes no lock on Windows, so the scratch directories of a killed node are never removed.
func lockScratch(_ string, alone bool) (unlock func(), err error) {
	if alone {
		return nil, errors.ErrUnsupported
	}
	return func() {}, nil
}

func isOwnDir(string) bool { return true }
