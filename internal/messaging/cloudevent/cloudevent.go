// Package cloudevent has the constants and the escaping that the writer and the reader of a message's headers share.
package cloudevent

import (
	"net/url"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
)

// WatermillCorrelationID repeats [outbox.HeaderCorrelationID] for Watermill's middleware.MessageCorrelationID. Its value
// is percent-encoded only if it is not printable ASCII.
const WatermillCorrelationID = "correlation_id"

const (
	SpecVersion   = "1.0"
	RedrivenValue = "1"
	HeadType      = "daybook.head"
	SkipType      = "daybook.skip"
	// TimeLayout always has six fractional digits, so that all timestamps have the same length.
	TimeLayout = "2006-01-02T15:04:05.000000Z"
)

const upperHex = "0123456789ABCDEF"

// Escape percent-encodes a header value. Most values need no encoding and are returned without allocating.
func Escape(text string) string {
	for i := range len(text) { // a fast path: the compiler can inline needsEscape here, but not in escapeWhere
		if needsEscape(text[i]) {
			return escapeWhere(text, needsEscape)
		}
	}
	return text
}

func EscapeName(name string) string { return escapeWhere(name, NeedsNameEscape) }

func escapeWhere(text string, mustEscape func(byte) bool) string {
	n := 0
	for i := range len(text) {
		if mustEscape(text[i]) {
			n++
		}
	}
	if n == 0 {
		return text
	}
	var b strings.Builder
	b.Grow(len(text) + 2*n)
	for i := range len(text) {
		if c := text[i]; mustEscape(c) {
			b.WriteByte('%')
			b.WriteByte(upperHex[c>>4])
			b.WriteByte(upperHex[c&15])
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// needsEscape reports whether c must be encoded in a header value (CloudEvents HTTP protocol binding 1.0, §3.1.3.2).
func needsEscape(c byte) bool { return c <= ' ' || c == '"' || c == '%' || c > '~' }

// NeedsNameEscape reports whether c must be encoded in a header name: it is a percent sign or not a token character
// (RFC 9110, §5.6.2).
func NeedsNameEscape(c byte) bool {
	switch {
	case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9':
		return false
	}
	return strings.IndexByte("!#$&'*+-.^_`|~", c) < 0
}

// Unescape reverses escape and escapeName. It reports false if a percent sign is not followed by two hexadecimal
// digits.
func Unescape(text string) (string, bool) {
	if !strings.Contains(text, "%") {
		return text, true
	}
	text, err := url.PathUnescape(text)
	return text, err == nil
}

// IsPlainASCII reports whether text can be a header value without encoding. It must be non-empty printable ASCII,
// without leading or trailing spaces, which brokers trim.
func IsPlainASCII(text string) bool {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' {
			return false
		}
	}
	return text != "" && text[0] != ' ' && text[len(text)-1] != ' '
}

// IsTraceHeader reports whether a metadata header is a W3C Trace Context header that is sent without prefix or
// encoding.
func IsTraceHeader(name, value string) bool {
	return (name == eventstore.HeaderTraceparent || name == eventstore.HeaderTracestate) && IsPlainASCII(value)
}
