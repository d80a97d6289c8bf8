package safetext

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Command returns a command line that can be pasted into a POSIX shell. Every command that Daybook prints with a
// variable part is built here:
//
//	Command("daybook saga retry %s %s --step %s --reason WHY", saga, key, step)
//
// Each word of format that is %s or %d becomes one argument, whatever its value holds. Write operands before flags; if
// an operand starts with a dash, the operands move behind "--". The line has only printable characters and no backquote,
// so it survives [Printable] and can be set in backquotes. Do not shorten it.
func Command(format string, args ...any) string {
	var name, operands, flags []string
	dashed := false
	for word := range strings.FieldsSeq(format) {
		if (word != "%s" && word != "%d") || len(args) == 0 {
			switch {
			case len(flags) > 0 || word[0] == '-':
				flags = append(flags, word)
			case len(operands) > 0:
				operands = append(operands, word)
			default:
				name = append(name, word)
			}
			continue
		}
		value := fmt.Sprintf(word, args[0])
		args = args[1:]
		switch dash := strings.HasPrefix(value, "-"); {
		case len(flags) == 0:
			operands, dashed = append(operands, shellWord(value)), dashed || dash
		case dash:
			flags[len(flags)-1] += "=" + shellWord(value)
		default:
			flags = append(flags, shellWord(value))
		}
	}
	if dashed {
		return strings.Join(slices.Concat(name, flags, []string{"--"}, operands), " ")
	}
	return strings.Join(slices.Concat(name, operands, flags), " ")
}

// shellWord quotes text as one argument.
func shellWord(text string) string {
	switch {
	case text != "" && text[0] != '-' && text[0] != '=' && !strings.ContainsFunc(text, needsQuotes): // zsh expands =name
		return text
	case Printable(text) == text && !strings.Contains(text, "`") && !strings.Contains(text, "  "): // HTML collapses spaces
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}
	return escapedWord(text)
}

func needsQuotes(r rune) bool {
	return r >= utf8.RuneSelf || !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_./:@%+=,", r)
}

// escapedWord spells text in printf's octal escapes. The shorter $'…' is unsafe: dash does not know it, and ends the
// quotes at an escaped apostrophe.
func escapedWord(text string) string {
	body := strings.TrimRight(text, "\n")
	var escaped strings.Builder
	for i, c := range []byte(strings.ReplaceAll(body, "\x00", "\uFFFD")) { // no argument can hold NUL
		if needsQuotes(rune(c)) || c == '%' || c == '-' && i == 0 {
			fmt.Fprintf(&escaped, `\%03o`, c)
		} else {
			escaped.WriteByte(c)
		}
	}
	// Command substitution drops final newlines. A newline is the third character of the default IFS.
	return `"$(printf '` + escaped.String() + `')` + strings.Repeat("${IFS#??}", len(text)-len(body)) + `"`
}
