// Package rotation distributes a new secret of the cluster to its members. See identity.Keyring for the rules.
//
// A node that receives a new secret passes it on to random members, until enough of them in a row already have it. A
// member that was off, or behind a partition, exchanges secrets with the first member that it joins through, or when
// either of them receives a message that it cannot decrypt.
package rotation
