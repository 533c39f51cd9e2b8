package transport

import "slices"

// demoteDisputedFailures turns each failure report in a checked packet into a suspicion if Config.Disputes returns true
// for the report. It returns the packet, and updates s, which describes the packet. A report and a suspicion differ only
// in their first byte.
func (t *Transport) demoteDisputedFailures(packet []byte, s *messageInfo) []byte {
	if t.disputes == nil || !slices.ContainsFunc(s.stateMessages, Passing.isFailureReport) {
		return packet
	}
	if packet[0] == typeCRC {
		packet = packet[5:] // the checksum is optional, and would no longer match
	}
	for _, message := range splitCompound(packet) {
		var one messageInfo
		if message[0] != typeDead || checkMessage(message, &one) != nil {
			continue
		}
		report := one.stateMessages[0]
		if report.isFailureReport() && t.disputes(report) {
			message[0] = typeSuspect
			s.stateMessages[slices.Index(s.stateMessages, report)].Kind = Suspected
		}
	}
	return packet
}

// isFailureReport reports whether one member declares another dead. A member that declares itself dead is leaving.
func (p Passing) isFailureReport() bool { return p.Kind == Dead && p.From != p.Node }
