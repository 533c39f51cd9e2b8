//go:build system

package steady

import (
	"net"
	"net/netip"
	"testing"
)

// TestAddressesAreReserved draws so many ports that some would be equal without the reservation.
func TestAddressesAreReserved(t *testing.T) {
	seen := make(map[string]bool)
	for range 500 {
		address := Address(t)
		if seen[address] {
			t.Fatalf("%s was handed out twice", address)
		}
		seen[address] = true
		if port := netip.MustParseAddrPort(address).Port(); port >= 32768 {
			t.Fatalf("the system may give port %d to another program", port)
		}
	}
	l, err := net.Listen("tcp", Address(t))
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
}
