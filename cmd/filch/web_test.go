package main

import (
	"net"
	"net/netip"
	"strings"
	"testing"
)

// TestThePageSteersOnlyFromItsMachine: an address that others reach makes it a page that only shows.
func TestThePageSteersOnlyFromItsMachine(t *testing.T) {
	for at, steers := range map[string]bool{
		"127.0.0.1:80": true, "127.1.2.3:80": true, "[::1]:80": true, "[::ffff:127.0.0.1]:80": true,
		"0.0.0.0:80": false, "[::]:80": false, "10.0.0.1:80": false, "[fe80::1%eth0]:80": false, "[::ffff:10.0.0.1]:80": false,
	} {
		addr := net.TCPAddrFromAddrPort(netip.MustParseAddrPort(at))
		if isLoopback(addr) != steers {
			t.Errorf("%s: steers %v", at, !steers)
		}
		if url := dashboardURL(addr, "x"); !strings.HasPrefix(url, "http://") || !strings.HasSuffix(url, ":80/#token=x") || strings.Contains(url, "0.0.0.0") {
			t.Errorf("%s: %s", at, url)
		}
	}
}
