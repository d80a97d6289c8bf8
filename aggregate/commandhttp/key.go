package commandhttp

import (
	"net/http"
	"strconv"
	"strings"
)

const (
	// KeyHeader carries the idempotency key, a client's unique name for a request. The key may be quoted, and has at
	// most 255 characters. A duplicate request gets the status, body, ETag, Consistency-Token and Location of the first
	// response. Each Caller.Scope has its own keys, and the store decides how long they are retained.
	KeyHeader = "Idempotency-Key"
	// ReplayedHeader is "true" in the response to a duplicate request.
	ReplayedHeader = "Idempotency-Replayed"

	maxKeyLength = 255
)

// parseKey returns the Idempotency-Key, or "" if the header is absent. It accepts an RFC 9651 quoted string, as the
// IETF draft specifies, and also an unquoted key.
func parseKey(h http.Header) (string, error) {
	values := h.Values(KeyHeader)
	reject := func(detail, remedy string) (string, error) {
		return "", &Problem{Kind: kindSyntax, Field: KeyHeader, Value: Shorten(strings.Join(values, ", ")), Detail: detail, Remedy: remedy}
	}
	invalid := func(detail string) (string, error) {
		return reject(detail, `send one quoted string of printable ASCII characters, such as "8e03978e-40d5-43dd-bc93-6894a57f9324"`)
	}
	if len(values) == 0 {
		return "", nil
	}
	if len(values) > 1 {
		return invalid("the header appears more than once")
	}
	s := scanner{text: values[0]}
	s.skipSpaces()
	key, ok := "", true
	quoted := !s.atEnd() && s.text[s.pos] == '"'
	if quoted {
		if key, ok = readStructuredString(&s); ok && s.consume(';') {
			s.pos = len(s.text) // ignore parameters
		}
	} else {
		key = s.readWhile(func(c byte) bool { return isTokenByte(c) || c == ':' || c == '/' || c == '=' || c == '@' })
	}
	s.skipSpaces()
	switch {
	case !quoted && !s.atEnd() && !strings.ContainsFunc(s.text, func(r rune) bool { return r < ' ' || r > '~' }):
		return invalid("the key must be quoted, because it has spaces or special characters")
	case !ok || !s.atEnd():
		return invalid("the key is not a quoted string of printable ASCII characters")
	case key == "":
		return invalid("the key is empty")
	case len(key) > maxKeyLength:
		return reject("the key has more than "+strconv.Itoa(maxKeyLength)+" characters", "shorten it, for example to a UUID")
	}
	return key, nil
}

// readStructuredString reads an RFC 9651 string, starting at its opening quote. The string is printable ASCII, and a
// backslash can escape only a quote or a backslash.
func readStructuredString(s *scanner) (string, bool) {
	s.pos++
	var out strings.Builder
	for !s.atEnd() {
		c := s.text[s.pos]
		s.pos++
		switch {
		case c == '"':
			return out.String(), true
		case c == '\\':
			if s.atEnd() || s.text[s.pos] != '"' && s.text[s.pos] != '\\' {
				return "", false
			}
			c = s.text[s.pos]
			s.pos++
		case c < 0x20 || c > 0x7e:
			return "", false
		}
		out.WriteByte(c)
	}
	return "", false
}
