package mapping

import (
	"fmt"
	"strings"
	"sync"
)

// Beside its basic words, a row has added words for compounds, for text without spaces and for other keyboards. A
// compound consists of parts that punctuation links, as in "INV-26-7". Its tails start at each part but the last.
// Tables of earlier releases have only the basic words. All of this is stored format.

// A sign starts an added word, and keeps typed text from matching it by chance. The examples are for "INV-26-7".
const (
	tailSign      = "_" // a tail without links, but with a dot for each link between digits: _inv26.7 _26.7
	numberSign    = "+" // a tail that has such dots, without them: +inv267 +267
	continuedSign = "<" // a part that a link follows: <inv <26
	gramSign      = "=" // up to gramLength characters of text without spaces, from each character on
)

const (
	// completeWord is in each row that has all its added words.
	completeWord = "~"
	// cutWord is in each row with a compound that is stored in pieces.
	cutWord = "^"

	// maxParts is the length of such a piece. A replacement can refer to nine groups.
	maxParts = 9
	// sharedParts is the number of parts by which the pieces overlap.
	sharedParts = 2
	gramLength  = 3
)

// Each class is the inside of a bracket expression.
const (
	// linkClass has the punctuation that links parts, with all kinds of hyphens and apostrophes. It must come first in
	// its brackets. A comma links only digits.
	linkClass = "-._/@+:#&()'`\u00b7\u02b9-\u02bf\u058a\u05be\u05f3\u05f4\u066b\u066c\u200b\u2010-\u2015\u2018\u2019\u201b\u2027\u2032\u2212\u30a0\u30fb"

	// unspacedClass has Chinese, Japanese, Korean, Thai, Lao, Burmese, Khmer, the Tai scripts, Balinese, Javanese and Yi.
	unspacedClass = "\u0e01-\u0eff\u1000-\u109f\u1100-\u11ff\u1780-\u17ff\u1950-\u19df\u1a20-\u1aaf\u1b00-\u1b7f\u3005-\u309f" +
		"\u30a1-\u30fa\u30fc-\ua4cf\ua980-\ua9ff\uaa60-\uaadf\uf900-\ufaff\U00020000-\U0003ffff"

	// attachedClass has those of them that count as one character with the one before: marks, and the rest of a Korean syllable.
	attachedClass = "\u0e31\u0e34-\u0e3a\u0e47-\u0e4e\u0eb1\u0eb4-\u0ebc\u0ec8-\u0ecd\u102b-\u103e\u1160-\u11ff\u17b6-\u17d3\u3099\u309a"
)

// lostLinks are the links that normalizing would lose: an acute accent as an apostrophe, and the Persian half space.
const lostLinks = "\u00b4\u200c"

const (
	// Persian and Urdu keyboards have other forms of yeh, kaf and heh than Arabic ones.
	keyboardFrom = "\u06cc\u0649\u06d0\u06d2\u06a9\u06aa\u0629\u06c1\u06c3\u06be\u06d5\u0671"
	keyboardTo   = "\u064a\u064a\u064a\u064a\u0643\u0643\u0647\u0647\u0647\u0647\u0647\u0627"
	// zeros has the first digit of Arabic, Persian, Devanagari, Bengali, Thai, Lao, Burmese and Khmer.
	zeros = "\u0660\u06f0\u0966\u09e6\u0e50\u0ed0\u1040\u17e0"
	// firstKeptCapital starts the end of rareFrom, which added words leave as it is. It would slow down every statement.
	firstKeptCapital = '\u10a0'
)

// addedLetters returns the characters that added words replace, and their replacements.
var addedLetters = sync.OnceValues(func() (from, to string) {
	rare, _, _ := strings.Cut(rareFrom, string(firstKeptCapital))
	from = keyboardFrom + commonFrom + "ẞ" + rare
	to = keyboardTo + commonTo + "ß" + string([]rune(rareTo)[:len([]rune(rare))])
	for _, zero := range zeros {
		for digit := range rune(10) {
			from += string(zero + digit)
			to += string('0' + digit)
		}
	}
	return from, to
})

// addedSQL returns the expression for the added words of an SQL text, with spaces between them.
//
// They get the room that the basic words leave in a tsvector, so they never make a row fail. Those take at most 3/2 of
// the normalized bytes, and a character has at most 4. completeWord comes last, and is thus the first to be cut off.
func addedSQL(text string) string {
	const allBytes = maxStateWords + maxKeyWords
	room := fmt.Sprintf("greatest(0, %d - octet_length(%s) * 3 / 8)", allBytes/4, normalizeSQL(text))

	words := replaceSQL(foldSQL(text), "["+linkClass+"]+|(?<=[0-9])(?:,|[)]? [(]?| [-/] )(?=[0-9])", "-")
	words = replaceSQL(words, erasedPattern+"|[^-"+wordClass+" ]|["+emojiClass+"]", " ")
	words = tailsSQL(gramsSQL(words))

	// Most text has only these Latin, Greek and Cyrillic letters and accents, none of which decomposes to a link.
	const letters = "0-9A-Za-z\u00c0-\u013e\u0141-\u0148\u014a-\u024f\u0300-\u036f\u0386\u0388-\u0481\u1ea0-\u1ef9"
	const addsWords = "[^[:ascii:]" + letters + "]|[" + letters + "][!-/:@_`]+[" + letters + "]|[0-9][- ()/]+[0-9]"
	return fmt.Sprintf("CASE WHEN %[1]s !~ '%[2]s' THEN '%[3]s' WHEN octet_length(%[1]s) > %[4]d THEN '' ELSE left(%[5]s || ' %[3]s', %[6]s) END",
		text, addsWords, completeWord, allBytes, words, room)
}

// foldSQL removes case, accents and the differences between keyboards. [typedRules.fold] takes the same steps.
func foldSQL(text string) string {
	// These end the server's scan of the list early. The last are the frequent letters of Arabic.
	const kept = frequent + "0123456789-\u0627\u0644\u064a\u0645\u0648\u0646\u0631\u062a\u0628\u0647\u062f\u0639\u0633"
	from, to := addedLetters()
	other := replaceSQL(normalizeSQL(replaceSQL(text, "["+lostLinks+"]", "-")), "["+ignoredClass+"]+", "")
	other = "translate(lower(" + other + "), '" + kept + from + "', '" + kept + to + "')"
	return ifASCII(text, "lower("+text+")", ligaturesSQL(other))
}

// gramsSQL replaces text without spaces by its grams. Matches cannot overlap, so each step lengthens the gram before it.
func gramsSQL(text string) string {
	const unspaced, attached = "[" + unspacedClass + "]", "[" + attachedClass + "]"
	const character = "[^ " + attachedClass + "]" + attached + "*"
	text = replaceSQL(text, "(?<="+unspaced+")-(?="+unspaced+")", "")
	text = replaceSQL(text, unspaced+"+", ` !\& `)                                         // !abc
	text = replaceSQL(text, "(?!"+attached+")"+unspaced+attached+"*", `\& `+gramSign+`\&`) // !a =ab =bc =c
	text = replaceSQL(text, " "+gramSign+character+"("+character+")", `\1\&`)              // !ab =abc =bc =c
	return replaceSQL(text, "![^ ]*", "")
}

// tailsSQL replaces each compound, whose links are hyphens, by its parts and the words of its tails.
func tailsSQL(text string) string {
	const part = "[^- ]+"
	cut := strings.Repeat(part+"-", maxParts-2*sharedParts) + "(" + part + strings.Repeat("-"+part, sharedParts-1) + ")-"
	text = replaceSQL(text, cut, `\& `+cutWord+` \1-`)

	var groups []string
	for i := range maxParts {
		groups = append(groups, fmt.Sprintf(`\%d`, i+1))
	}
	tails := `\&`
	for ; len(groups) > 1; groups = groups[1:] {
		tails += " " + tailSign + strings.Join(groups, ".") + "-" + numberSign + strings.Join(groups, "") + "-" + continuedSign + groups[0]
	}
	// Nested groups let the match stop at the last part.
	compound := "(" + part + ")-(" + part + ")" + strings.Repeat("(?:-("+part+")", maxParts-2) + strings.Repeat(")?", maxParts-2)
	text = replaceSQL(text, compound, tails+" ")

	const shortTails, otherDots = "(?: " + tailSign + "[^- .]*[.]+-[^ ]*)+", "(?<![0-9])[.]+|[.]+(?![0-9])"
	text = replaceSQL(text, shortTails+"|"+otherDots, "")
	text = replaceSQL(text, "("+tailSign+"[^- .]*)-[^-]*", `\1`) // a tail without dots needs no number
	return "replace(" + text + ", '-', ' ')"
}
