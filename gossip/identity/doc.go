// Package identity defines clusters, nodes, and the certificates that make nodes members.
//
// A cluster is a [Secret] of 32 bytes; every node with the secret is a member. All
// shared keys are derived from the secret by HKDF, each with a label of
// its own, so that no key reveals anything about another:
//
//	secret ─┬─ gossip key     encrypts memberlist's messages
//	        ├─ news key       seals filch's own datagrams
//	        └─ signing key ── verify key ── cluster ID     the public part: [Cluster]
//
// A node is an [Identity], an Ed25519 key of its own; its peer ID is the public
// key. A [Certificate] states "this peer ID is a member of this cluster from one
// time until another" and is signed with the cluster's signing key. Every holder of
// the secret can issue one, for itself and for others: there is no central
// admission. Both sides of every connection present theirs inside the TLS
// handshake (package gossip/host).
//
// An [Invitation], in its text form the join string, carries the secret and
// some members' addresses to a machine that is to join.
//
// # Rotation
//
// An [Operator], a key that is kept off the nodes, signs each [Rotation] to a new secret. A node holds what it has of them in a [Keyring], whose
// comment has the rules, and exchanges them with other members in a [Letter].
//
// # Expiry
//
// Certificates are checked when a connection is made and at no other time.
// Clocks are often wrong by minutes, and by decades on a machine without a
// battery, so [Slack] is a day on both ends, and the error contains the time
// of this machine. Because members issue their own certificates, expiry does
// not exclude holders of the secret. It limits the life of a certificate
// that leaked without the secret, or was issued for a node that must not have it.
//
// # Text
//
// Secret, identity and join string share one text form (invitation.go): a prefix with
// the kind and its version, then base32 in lower case, with length
// and checksum inside. It survives a double click, a line break and a change of
// case, and each mistake has its own error: cut short, mistyped, or the wrong
// kind of string. Base32 rather than base58, because a string that was cut short
// still begins with its length, and so can be distinguished from a mistyped one.
//
// All types are plain values, safe for concurrent use. Secret ones redact
// themselves when they are printed, logged or marshalled by accident.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package identity
