package mapping

import (
	"log/slog"
	"strings"
	"sync"

	"golang.org/x/text/unicode/norm"
)

// searchWarning says that a search of a table cannot use added words. Earlier releases accept the text that causes it,
// so it is no error.
type searchWarning struct{ table, message string }

const (
	longRowMessage = "a row may be too long for all rules of Search, so that only the starts of its words match, in any order: " +
		"shorten the searched text in the fold, or spread it over several rows"
	longQueryMessage = "Query.Search has too many words or identifiers for all rules of Search, so only the starts of words match, in any order: " +
		"pass shorter text, or use Where for exact values"
)

// searchWarnings holds the warnings that this process has logged. A view is a value, so it cannot remember them.
var searchWarnings sync.Map

func (w searchWarning) isLogged() bool {
	_, logged := searchWarnings.Load(w)
	return logged
}

// logOnce uses the default logger, because a view has none of its own.
func (w searchWarning) logOnce(args ...any) {
	if _, logged := searchWarnings.LoadOrStore(w, true); !logged {
		slog.With("table", w.table).Warn(w.message, args...)
	}
}

const (
	// textSeparator is as long as what the server puts between the elements of a list.
	textSeparator = "    "
	// maxRoomPerByte is the most room that a byte of text can take. U+FDFA comes closest.
	maxRoomPerByte = 64
	// maxCopies is how often the added words can repeat a character of a compound.
	maxCopies = 2*maxParts + 3*sharedParts
	// maxDigitGap is the length of the longest link with spaces, as in "12 - 34".
	maxDigitGap = 3
)

// warnOfLongRow logs if [addedSQL] may cut the added words of texts. A key and a state are checked separately, so each
// must fit into its share of the room.
func (l *wordLimit) warnOfLongRow(texts []string) {
	room := l.bytes / 4
	size := 0
	for _, text := range texts {
		size += len(text) + len(textSeparator)
	}
	warning := searchWarning{l.table, longRowMessage}
	if size*maxRoomPerByte <= room || warning.isLogged() {
		return
	}
	text := strings.Join(texts, textSeparator)
	if size > l.bytes || len(norm.NFKD.String(text))*3/8+largestAddedLength(text) > room {
		warning.logOnce("columns", l.names())
	}
}

// largestAddedLength returns an upper bound for the characters that [addedSQL] makes of text before it cuts them.
func largestAddedLength(text string) (total int) {
	rules := compileTypedRules()
	var length, links int // of the current compound
	endCompound := func() {
		// A link adds three words, each with a sign and a space.
		total += (length+links)*min(1+3*links, maxCopies) + 6*links
		length, links = 0, 0
	}
	var last rune    // the last character of a word
	var gap int      // the spaces and links after it
	var isApart bool // the gap has a space
	for _, r := range rules.fold(text) {
		switch {
		case r == ' ' || rules.link.has(r):
			total++
			gap++
			isApart = isApart || r == ' '
			continue
		case rules.unspaced.has(r):
			endCompound()
			total += len(" "+gramSign) + gramLength
			if gap > 0 || !rules.unspaced.has(last) {
				total += 2 // the spaces around a run
			}
		case gap == 0:
			length++
		case !isApart || gap <= maxDigitGap && betweenDigits(string(last), string(r)):
			links++
			length++
		default:
			endCompound()
			length++
		}
		last = r
		gap = 0
		isApart = false
	}
	endCompound()
	return total
}
