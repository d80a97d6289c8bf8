package retry

import (
	"regexp"
	"strings"
)

// Wording translates error messages that have been reworded back to their text in earlier releases. Code that hashes or
// matches a message uses it to get the same result in every release.
type Wording []phrase

// phrase holds the current and the earlier text of a message, each split at its formatting verbs.
type phrase struct{ current, released []string }

var verb = regexp.MustCompile(`%[a-zA-Z]`)

// ParseWording reads lines that hold a current phrase, a tab and the released phrase. Formatting verbs, such as %s, mark
// the variable parts, which both phrases must have in the same order. Lines without a tab are comments.
func ParseWording(text string) (t Wording) {
	for line := range strings.Lines(text) {
		if current, released, ok := strings.Cut(strings.TrimRight(line, "\r\n"), "\t"); ok {
			t = append(t, phrase{verb.Split(current, -1), verb.Split(released, -1)})
		}
	}
	return t
}

// Released returns message as earlier releases worded it. It replaces the first occurrence of each phrase in the table.
func (t Wording) Released(message string) string {
	for _, p := range t {
		message = p.restore(message)
	}
	return message
}

func (p phrase) restore(message string) string {
	restored, rest := "", message
	for i, part := range p.current {
		value, after, found := strings.Cut(rest, part)
		if !found {
			return message
		}
		if part == "" && i > 0 { // the phrase ends with a verb, whose value is the rest of the message
			value, after = rest, ""
		}
		restored, rest = restored+value+p.released[i], after
	}
	return restored + rest
}
