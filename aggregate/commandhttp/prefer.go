package commandhttp

import (
	"net/http"
	"strconv"
	"strings"
	"time"
)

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

// write sets the Preference-Applied header, unless the list is empty.
func (a appliedPreferences) write(h http.Header) {
	if len(a) > 0 {
		h.Set("Preference-Applied", strings.Join(a, ", "))
	}
}
