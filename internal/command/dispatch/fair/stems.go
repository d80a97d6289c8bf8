package fair

import (
	"regexp"
	"slices"
	"strings"
)

const (
	// maxStems limits the stems of each kind in a lane.
	maxStems = 32
	// After a search for an unlike key has found none, searchEvery probes pass before the next.
	searchEvery = 8
)

// stems infers the receivers of a type that declares none. The stem of a key is the key without its last word, as
// "hook/acme/" is for "hook/acme/17". While a lane's breaker is open, a probe searches for a key that has none of the failed
// stems. If that command succeeds, the provider is not down as a whole, and each failed stem becomes a receiver.
type stems struct {
	failed   []string // since the lane's last answer
	dead     []string // they are receivers until they answer
	searchAt int      // the number of the first probe that may search
}

var lastWord = regexp.MustCompile(`([[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}|[\pL\pN]*)$`)

// numberedWord matches a last word such as "acme17", and captures its number.
var numberedWord = regexp.MustCompile(`^\pL{4,}([0-9]+)$`)

func stemOf(key string) string {
	last := lastWord.FindString(key)
	if match := numberedWord.FindStringSubmatch(last); match != nil {
		last = match[1]
	}
	return strings.TrimSuffix(key, last)
}

// stemIn returns the first of the stems with which a key begins, or "".
func stemIn(all []string, key string) string {
	for _, stem := range all {
		if strings.HasPrefix(key, stem) {
			return stem
		}
	}
	return ""
}

func (s *stems) deadOf(key string) string { return stemIn(s.dead, key) }

func (s *stems) fail(key string) {
	if len(s.failed) >= maxStems || stemIn(s.failed, key) != "" {
		return
	}
	if stem := stemOf(key); stem != "" {
		s.failed = append(s.failed, stem)
		s.searchAt = 0
	}
}

// answer records that a command has succeeded or was refused. open means that its lane's breaker was open.
func (s *stems) answer(key string, open bool) {
	if open && s.tellApart() {
		s.dead = append(s.dead, s.failed...)
		s.dead = s.dead[max(len(s.dead)-maxStems, 0):]
	}
	s.dead = slices.DeleteFunc(s.dead, func(stem string) bool { return strings.HasPrefix(key, stem) })
	s.failed = nil
}

// tellApart reports whether the failed keys share stems. If most have their own, a stem names no receiver.
func (s *stems) tellApart() bool { return len(s.failed) > 0 && len(s.failed) <= Threshold/2 }

// search returns the stems that the probe with a number must avoid, or nil.
func (s *stems) search(probe int) []string {
	if !s.tellApart() || probe < s.searchAt {
		return nil
	}
	return slices.Concat(s.failed, s.dead)
}

// NoteFailedKey records a failed attempt of a command that has no receiver.
func (lane *Lane[T]) NoteFailedKey(key string) { lane.stems.fail(key) }
