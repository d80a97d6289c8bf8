package commandhttp

import (
	"net/http"
	"strconv"
	"strings"
	"time"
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

// preferences holds the RFC 7240 preferences that this package supports. A malformed preference is ignored.
type preferences struct {
	// respondAsync is true if the client prefers a 202 response to waiting.
	respondAsync bool
	// wait is how long the client is willing to wait. It is valid only if hasWait is true.
	wait    time.Duration
	hasWait bool
	// lenient is true if the client prefers stale data to an error.
	lenient bool
}

// parsePreferences parses the Prefer headers. If a preference appears twice, the first occurrence wins.
func parsePreferences(h http.Header) preferences {
	var out preferences
	seen := make(map[string]bool)
	s := scanner{text: strings.Join(h.Values("Prefer"), ",")}
	for !s.atEnd() {
		name, value, ok := readPreference(&s)
		if !ok || seen[name] {
			continue
		}
		seen[name] = true
		switch name {
		case "respond-async":
			out.respondAsync = value == ""
		case "wait":
			if n, err := strconv.ParseUint(value, 10, 31); err == nil {
				out.wait, out.hasWait = time.Duration(n)*time.Second, true
			}
		case "handling":
			out.lenient = strings.EqualFold(value, "lenient")
		}
	}
	return out
}

// readPreference reads one preference, and skips its parameters and the following comma.
func readPreference(s *scanner) (name, value string, ok bool) {
	s.skipSpaces()
	name, value, ok = readPair(s)
	for ok && s.consume(';') {
		s.skipSpaces()
		if s.atEnd() || s.text[s.pos] == ';' || s.text[s.pos] == ',' {
			continue // an empty parameter
		}
		_, _, ok = readPair(s)
	}
	if ok && (s.atEnd() || s.consume(',')) {
		return name, value, true
	}
	s.skipElement()
	return "", "", false
}

// readPair reads "name" or "name=value", and skips the spaces after each part.
func readPair(s *scanner) (name, value string, ok bool) {
	name = strings.ToLower(s.readToken())
	s.skipSpaces()
	if ok = name != ""; !ok || !s.consume('=') {
		return name, "", ok
	}
	s.skipSpaces()
	if !s.atEnd() && s.text[s.pos] == '"' {
		value, ok = s.readQuoted()
	} else {
		value = s.readToken()
	}
	s.skipSpaces()
	return name, value, ok
}

// appliedPreferences lists the preferences that a response has honoured.
type appliedPreferences []string

func (a *appliedPreferences) add(preference string) { *a = append(*a, preference) }

func (a *appliedPreferences) addWait(d time.Duration) {
	a.add("wait=" + strconv.Itoa(int(d/time.Second)))
}

func (a appliedPreferences) write(h http.Header) {
	if len(a) > 0 {
		h.Set("Preference-Applied", strings.Join(a, ", "))
	}
}

// negotiate chooses a media type from the Accept header: eventStreamType, or "" for JSON. It reports false if the
// client accepts neither.
func negotiate(h http.Header) (mediaType string, ok bool) {
	values := h.Values("Accept")
	if len(values) == 0 {
		return "", true
	}
	accept := strings.ToLower(strings.Join(values, ","))
	asJSON, asStream := quality(accept, "application", "json"), quality(accept, "text", "event-stream")
	// In a tie, the event stream wins only if the client named it without a wildcard.
	if asStream > asJSON || asStream > 0 && asStream == asJSON && strings.Contains(accept, eventStreamType) {
		return eventStreamType, true
	}
	return "", asJSON > 0
}

// quality returns the q value of a media type in a lowercase Accept header, in thousandths. The most specific range wins.
func quality(accept, mainType, subtype string) int {
	best, highest := 0, 0
	for part := range strings.SplitSeq(accept, ",") {
		media, params, _ := strings.Cut(part, ";")
		specificity := 0
		switch strings.TrimSpace(media) {
		case mainType + "/" + subtype:
			specificity = 3
		case mainType + "/*":
			specificity = 2
		case "*/*":
			specificity = 1
		}
		if specificity <= highest {
			continue
		}
		highest, best = specificity, 1000
		for p := range strings.SplitSeq(params, ";") {
			name, text, _ := strings.Cut(p, "=")
			if q, err := strconv.ParseFloat(strings.TrimSpace(text), 64); err == nil && strings.TrimSpace(name) == "q" && q >= 0 && q <= 1 {
				best = int(q * 1000)
			}
		}
	}
	return best
}

// scanner reads a header value from left to right.
type scanner struct {
	text string
	pos  int
}

func (s *scanner) atEnd() bool { return s.pos >= len(s.text) }

func (s *scanner) skipSpaces() {
	s.readWhile(func(c byte) bool { return c == ' ' || c == '\t' })
}

// consume skips c if it is the next byte, and reports whether it was.
func (s *scanner) consume(c byte) bool {
	if s.atEnd() || s.text[s.pos] != c {
		return false
	}
	s.pos++
	return true
}

func (s *scanner) readWhile(accept func(byte) bool) string {
	from := s.pos
	for !s.atEnd() && accept(s.text[s.pos]) {
		s.pos++
	}
	return s.text[from:s.pos]
}

// readToken reads an RFC 9110 token. It returns "" if there is none at this position.
func (s *scanner) readToken() string { return s.readWhile(isTokenByte) }

// readQuoted reads an RFC 9110 quoted-string, starting at its opening quote.
func (s *scanner) readQuoted() (string, bool) {
	if !s.consume('"') {
		return "", false
	}
	var out strings.Builder
	for !s.atEnd() {
		c := s.text[s.pos]
		s.pos++
		switch {
		case c == '"':
			return out.String(), true
		case c == '\\':
			if s.atEnd() {
				return "", false
			}
			c = s.text[s.pos]
			s.pos++
		}
		if c < ' ' && c != '\t' || c == 0x7f {
			return "", false
		}
		out.WriteByte(c)
	}
	return "", false
}

// skipElement skips a malformed list element, up to and including the next unquoted comma.
func (s *scanner) skipElement() {
	for !s.atEnd() {
		switch s.text[s.pos] {
		case ',':
			s.pos++
			return
		case '"':
			if _, ok := s.readQuoted(); !ok {
				s.pos = len(s.text)
			}
		default:
			s.pos++
		}
	}
}

func isTokenByte(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.IndexByte("!#$%&'*+-.^_`|~", c) >= 0
}
