// Package gateway measures node.Offload on slow links, under overload and on a battery. "make offload" runs it.
//
// Each scenario is played with Offload, with every call on its gateway, and with every call on a peer. An oracle that
// knows all run times and the link's rate is computed beside them. The scenarios run in virtual time, and again with
// real peer processes behind the delay line of package wan. The function only waits, so that the results do not depend
// on the machine.
package gateway
