package brokertest

import "testing"

// Among 1,000 picks of a free port, the kernel repeats some.
func TestFreeAddressReturnsNoPortTwice(t *testing.T) {
	seen := map[string]bool{}
	for range 1000 {
		address := FreeAddress(t)
		if seen[address] {
			t.Fatalf("got %s twice", address)
		}
		seen[address] = true
	}
}
