package broker

import (
	"crypto/sha256"
	"fmt"
	"regexp"
)

var (
	unsafe  = regexp.MustCompile(`[^A-Za-z0-9]+`)
	derived = regexp.MustCompile(`^[A-Za-z0-9_]{1,20}--[0-9a-f]{20}$`)
)

// Name returns name if the broker can use it, and a derived name otherwise. A name that looks derived is not kept: it
// could be the derived name of another topic.
func Name(name string, usable bool) string {
	if name == "" || usable && !derived.MatchString(name) {
		return name
	}
	return DeriveName(name)
}

// DeriveName returns a readable prefix of name, two dashes, and 80 bits of its SHA-256. The result has at most 42 bytes and is
// valid on every supported broker. Brokers store data under it, so the rule must never change.
func DeriveName(name string) string {
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%.20s--%x", unsafe.ReplaceAllString(name, "_"), sum[:10])
}
