//go:build !linux

package attendant

// InheritedFDs returns nil. On systems other than Linux, commands are children of filch and inherit its descriptors
// anyway.
func InheritedFDs() []int { return nil }
