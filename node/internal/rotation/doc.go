// Package rotation distributes a new secret of the cluster to its members. See identity.Keyring for the rules.
//
// A node that receives a new secret passes it on to random members, until enough of them in a row already have it. A
// member that was switched off or partitioned catches up by exchanging secrets with the first member that it joins
// through. Two members also exchange secrets when one of them cannot decrypt a message from the other.
//
// This package is internal and is not stable API.
package rotation
