package mapping

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// One tsquery serves tables with and without added words, so a reader need not know which release has installed a
// version. A row without added words matches exactly if each typed word starts one of its words.

// tsquery is a condition on the words of a row. The zero value is left out of [allOf] and [anyOf].
type tsquery string

// maxTerms limits a query for added words, because GIN prepares a scan in quadratic time. The basic words of the longest
// text need about as many.
const maxTerms = 500

func (q tsquery) terms() int { return strings.Count(string(q), "'") / 2 }

func hasWord(word string) tsquery {
	if utf8.RuneCountInString(word) > maxWordLength {
		word = string([]rune(word)[:maxWordLength])
	}
	return tsquery("'" + word + "'")
}

func hasPrefix(prefix string) tsquery { return hasWord(prefix) + ":*" }
func lacksWord(word string) tsquery   { return "!" + hasWord(word) }
func allOf(terms ...tsquery) tsquery  { return combine(terms, " & ") }
func anyOf(terms ...tsquery) tsquery  { return combine(terms, " | ") }

// ifComplete keeps a condition on words without a sign from changing the results of an earlier release's table.
func ifComplete(q tsquery) tsquery { return allOf(q, hasWord(completeWord)) }

func combine(terms []tsquery, operator string) tsquery {
	var texts []string
	for _, term := range slices.Compact(slices.Sorted(slices.Values(terms))) {
		if term != "" {
			texts = append(texts, string(term))
		}
	}
	joined := tsquery(strings.Join(texts, operator))
	if len(texts) > 1 {
		return "(" + joined + ")"
	}
	return joined
}

// eachOf returns the condition that match holds for all words. It leaves out a word that starts another, which implies it
// and has fewer index entries.
func eachOf(words []string, match func(string) tsquery) tsquery {
	var terms []tsquery
	words = slices.Sorted(slices.Values(words))
	for i, word := range words {
		if i+1 == len(words) || !strings.HasPrefix(words[i+1], word) {
			terms = append(terms, match(word))
		}
	}
	return allOf(terms...)
}

// typedRules holds the compiled tables of the added words.
type typedRules struct {
	basic              wordRules
	link, unspaced     runeRanges
	lostLinks, letters *strings.Replacer
	// piece matches text without spaces, an emoji, or a compound of one or more parts.
	piece, character *regexp.Regexp
	// keepCase has the letters whose case stays in added words.
	keepCase string
}

var compileTypedRules = sync.OnceValue(func() *typedRules {
	const part = "[^" + linkClass + unspacedClass + emojiClass + ", ]+"
	kept := utf8.RuneCountInString(rareFrom[:strings.IndexRune(rareFrom, firstKeptCapital)])
	return &typedRules{
		basic:     compileWordRules(),
		link:      rangesOf(linkClass + ","),
		unspaced:  rangesOf(unspacedClass),
		lostLinks: translator(lostLinks, "--"),
		letters:   lowerTranslator(addedLetters()),
		piece:     regexp.MustCompile("[" + unspacedClass + "]+|[" + emojiClass + "]|" + part + "(?:[" + linkClass + ",]+" + part + ")*"),
		character: regexp.MustCompile("[^" + attachedClass + "][" + attachedClass + "]*"),
		keepCase: strings.Map(func(r rune) rune {
			if unicode.Is(unicode.Cyrillic, r) && r < firstKeptCapital { // the table has historic forms of these, not their capitals
				return -1
			}
			return r
		}, string([]rune(rareFrom)[kept:])+string([]rune(rareTo)[kept:])),
	}
})

// fold returns text as added words spell it. All that is neither a word nor a link becomes a space.
func (rules *typedRules) fold(text string) string {
	return strings.Map(func(r rune) rune {
		if rules.basic.word.has(r) || rules.link.has(r) {
			return r
		}
		return ' '
	}, rules.basic.fold(rules.lostLinks.Replace(text), rules.letters))
}

// field is typed text between spaces.
type field struct {
	words  []string // the basic words
	folded string
}

func (f field) isOneWord() bool { return len(f.words) == 1 && f.words[0] == f.folded }

// typedQuery returns the condition for text as a user has typed it. It is empty if the text has no word.
func typedQuery(text string) tsquery {
	rules := compileTypedRules()
	var fields []field
	for typed := range strings.FieldsSeq(text) {
		if words := Words(typed); len(words) > 0 {
			fields = append(fields, field{words, rules.fold(typed)})
		}
	}
	var terms []tsquery
	var others []field
	for len(fields) > 0 {
		n, number := rules.spacedNumber(fields)
		if number == "" {
			others = append(others, fields[:n]...)
		} else {
			terms = append(terms, anyOf(rules.matchFields(fields[:n]), matchJoined(number)))
		}
		fields = fields[n:]
	}
	return allOf(append(terms, rules.matchFields(others))...)
}

// spacedNumber returns how many of the first fields have spaces between digits. If they could be one long number, as of
// a phone or an account, it also returns that without spaces and links.
func (rules *typedRules) spacedNumber(fields []field) (n int, number string) {
	var parts []string
	for _, f := range fields {
		next := strings.FieldsFunc(f.folded, func(r rune) bool { return r == ' ' || rules.link.has(r) })
		if len(next) == 0 || n > 0 && !betweenDigits(parts[len(parts)-1], next[0]) {
			break
		}
		parts = append(parts, next...)
		n++
	}
	if number = strings.Join(parts, ""); n < 2 || countDigits(number) < longNumber {
		return max(n, 1), ""
	}
	return n, number
}

func (rules *typedRules) matchFields(fields []field) tsquery {
	var words []string
	var terms []tsquery
	for _, f := range fields {
		if f.isOneWord() && !strings.ContainsFunc(f.folded, rules.unspaced.has) {
			words = append(words, f.folded)
		} else {
			terms = append(terms, rules.matchField(f))
		}
	}
	return allOf(append(terms, eachOf(words, matchWord))...)
}

// matchWord accepts a row that has links inside word. One character has no place for a link, and the first part of each
// tail is also a word of the row.
func matchWord(word string) tsquery {
	if len(word) == 1 {
		return hasPrefix(word)
	}
	return anyOf(hasPrefix(word), startsTail(word))
}

// matchField accepts the basic words or the added ones. For an identifier, the basic words decide only in a row that
// lacks the others.
func (rules *typedRules) matchField(f field) tsquery {
	var added []tsquery
	identifies := false
	for _, piece := range rules.piece.FindAllString(f.folded, -1) {
		if strings.ContainsFunc(piece, rules.unspaced.has) {
			added = append(added, rules.matchGrams(piece))
			continue
		}
		c := compound{piece, strings.FieldsFunc(piece, rules.link.has)}
		added = append(added, c.match())
		identifies = identifies || c.isIdentifier()
	}
	basic := eachOf(f.words, hasPrefix)
	if identifies && !strings.ContainsAny(f.folded, rules.keepCase) {
		basic = allOf(basic, lacksWord(completeWord))
	}
	return anyOf(basic, allOf(added...))
}

// matchGrams returns the condition that the row has each gram of text. The last character may lack its marks.
func (rules *typedRules) matchGrams(text string) tsquery {
	characters := rules.character.FindAllString(text, -1)
	if len(characters) == 0 { // no gram starts with a mark
		return ""
	}
	var terms []tsquery
	for ; len(characters) > gramLength; characters = characters[1:] {
		terms = append(terms, hasWord(gramSign+strings.Join(characters[:gramLength], "")))
	}
	return allOf(append(terms, hasPrefix(gramSign+strings.Join(characters, "")))...)
}
