package commandhttp

import "strings"

// scanner reads a header value from left to right.
type scanner struct {
	text string
	pos  int
}

func (s *scanner) atEnd() bool { return s.pos >= len(s.text) }

// skipSpaces skips spaces and tabs.
func (s *scanner) skipSpaces() {
	for !s.atEnd() && (s.text[s.pos] == ' ' || s.text[s.pos] == '\t') {
		s.pos++
	}
}

// consume skips c if it is the next byte, and reports whether it was.
func (s *scanner) consume(c byte) bool {
	if s.atEnd() || s.text[s.pos] != c {
		return false
	}
	s.pos++
	return true
}

// readWhile reads bytes for as long as accept returns true.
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
