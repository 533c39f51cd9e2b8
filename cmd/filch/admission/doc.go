// Package admission lets a new machine into a cluster without a copied string and without ssh: its user reads three words aloud, and the
// user of a member types them. It is pure: the caller has the connection, the clock, the terminals and the random bytes.
//
// # The exchange
//
// An Asker is the new machine, a Member the one that admits it. Each sends two messages before there are words, and two afterwards:
//
//	asker   hello       name, cores, release, commitment to a key
//	member  hello       name, cluster, release, commitment to a key
//	asker   key         and the random number in its commitment
//	member  key         the same; both sides now have the same three words
//	member  accepts     after its user has typed the words
//	asker   confirms    after its user has agreed, too
//	member  invitation  the join string, encrypted
//
// The words are a short authentication string, as in ZRTP and Matrix. They come from the secret that the two keys make and from all that was
// sent before, names and releases included.
//
// # What an attacker can do
//
// An attacker between the two machines needs the same words on both sides. It has to choose its keys before it sees theirs, because of the
// commitments, so each attempt succeeds with a probability of one in 16 million. It sees the words before a user
// types them, and could ask until they fit: therefore the caller gives words to few requests.
// A replayed message does not fit, since the other side's key and random number are new. An attacker that only asks needs a user to type words
// that the attacker's machine shows. An attacker that only admits has a cluster of its own, and no words that were typed: therefore the new
// machine joins only after its user has said that the member accepted the words. An attacker that can cut the connection can prevent an admission.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package admission
