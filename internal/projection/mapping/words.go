package mapping

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// PostgreSQL splits the text of a row into words, and Go splits the text of a query. Both take the same steps, which
// use no locale, parser or dictionary. Tables store the expression and its results, so the basic words of this file
// must never change. Further rules can only add words; see [addedSQL].

// maxWordLength is the number of characters of a word that the index holds. A tsvector allows 2,046 bytes. A query with a
// longer word is refused, so no result depends on the remaining characters.
const maxWordLength = 500

// erasedPattern matches the placeholder of an erased value, with the suffix that makes it unique.
const erasedPattern = "[[]erased][0-9a-z]{0,13}"

// wordsSQL returns the expression for the tsvector of an SQL text.
func wordsSQL(text string) string { return strings.ReplaceAll(wordsTemplate(), "{text}", text) }

// wordsTemplate is built once, because a read of another version builds its Table.
var wordsTemplate = sync.OnceValue(func() string {
	const text = `(({text}) COLLATE "C")`
	ascii := replaceSQL("lower("+text+")", erasedPattern+"|[^0-9a-z ]", " ")

	normalized := normalizeSQL(text)
	other := replaceSQL(normalized, "["+ignoredClass+"]+", "")
	other = "translate(lower(" + other + "), " + fromSQL(normalized) + ", '" + frequent + commonTo + rareTo + "')"
	other = replaceSQL(ligaturesSQL(other), erasedPattern+"|[^"+wordClass+" ]", " ")
	other = replaceSQL(other, "["+emojiClass+"]", ` \& `)

	spaced := ifASCII(text, ascii, other) + " || ' ' || " + addedSQL(text)
	return "array_to_tsvector(array_remove(string_to_array(" + spaced + ", ' '), '')::varchar(" + strconv.Itoa(maxWordLength) + ")[]::text[])"
})

// replaceSQL replaces each match of pattern, which has no backslash.
func replaceSQL(text, pattern, with string) string {
	return "regexp_replace(" + text + ", '" + strings.ReplaceAll(pattern, "'", "''") + "', E'" + strings.ReplaceAll(with, `\`, `\\`) + "', 'g')"
}

func normalizeSQL(text string) string { return "normalize(" + text + ", NFKD)" }

func ligaturesSQL(text string) string {
	for pair := range slices.Chunk(ligatures, 2) {
		text = "replace(" + text + ", '" + pair[0] + "', '" + pair[1] + "')"
	}
	return text
}

func ifASCII(text, then, otherwise string) string {
	return "CASE WHEN octet_length(" + text + ") = length(" + text + ") THEN " + then + " ELSE " + otherwise + " END"
}

// fromSQL returns the list of characters to translate in a normalized text. PostgreSQL scans it for each character of the
// text, so it starts with the frequent ones and ends after the last table that the text needs.
func fromSQL(normalized string) string {
	const common = frequent + commonFrom
	const all = common + rareFrom
	when := func(class, list string) string {
		return fmt.Sprintf("WHEN %s ~ '[%s]' THEN %d ", normalized, class, utf8.RuneCountInString(list))
	}
	return "left('" + all + "', CASE " + when(classOf(rareFrom, 10), all) + when(classOf(commonFrom, 1), common) + "ELSE 0 END)"
}

// classOf returns ranges for a bracket expression that include all letters. Letters at most step apart share a range.
// That keeps the expression short, which matters because PostgreSQL parses it for each statement that writes a row.
func classOf(letters string, step rune) string {
	var class []rune
	for _, letter := range slices.Sorted(slices.Values([]rune(letters))) {
		if last := len(class) - 1; last >= 0 && letter-class[last] <= step {
			class[last] = letter
		} else {
			class = append(class, letter, '-', letter)
		}
	}
	return string(class)
}

// runeRanges has the first and last character of each range, in order. A regular expression would be slow for a long
// row, whose words are checked at each event.
type runeRanges []rune

func rangesOf(class string) runeRanges {
	parsed, _ := syntax.Parse("["+class+"]", syntax.Perl) // the classes are valid constants
	return parsed.Rune
}

func (rs runeRanges) has(r rune) bool {
	if r <= rs[1] {
		return r >= rs[0]
	}
	i, isBound := slices.BinarySearch(rs, r)
	return isBound || i%2 == 1
}

// wordRules holds the compiled tables.
type wordRules struct {
	ignored, word, emoji runeRanges
	erased               *regexp.Regexp
	letters, ligatures   *strings.Replacer
}

var compileWordRules = sync.OnceValue(func() wordRules {
	return wordRules{
		ignored:   rangesOf(ignoredClass),
		word:      rangesOf(wordClass),
		emoji:     rangesOf(emojiClass),
		erased:    regexp.MustCompile(erasedPattern),
		letters:   lowerTranslator(commonFrom+rareFrom, commonTo+rareTo),
		ligatures: strings.NewReplacer(ligatures...),
	}
})

// translator is the SQL function translate.
func translator(from, to string) *strings.Replacer {
	var pairs []string
	replacements := strings.Split(to, "")
	for i, letter := range strings.Split(from, "") {
		pairs = append(pairs, letter, replacements[i])
	}
	return strings.NewReplacer(pairs...)
}

// lowerTranslator also replaces the capitals of ASCII.
func lowerTranslator(from, to string) *strings.Replacer {
	return translator("ABCDEFGHIJKLMNOPQRSTUVWXYZ"+from, "abcdefghijklmnopqrstuvwxyz"+to)
}

// fold removes accents and erased values from text, and replaces its letters.
func (rules *wordRules) fold(text string, letters *strings.Replacer) string {
	text = strings.Join(strings.FieldsFunc(norm.NFKD.String(text), rules.ignored.has), "")
	return rules.erased.ReplaceAllString(rules.ligatures.Replace(letters.Replace(text)), " ")
}

// Words returns the distinct basic words of text in byte order, at their full length. They contain no ASCII punctuation.
func Words(text string) []string {
	rules := compileWordRules()
	text = rules.fold(text, rules.letters)
	var words []string
	for run := range strings.FieldsFuncSeq(text, func(r rune) bool { return !rules.word.has(r) }) {
		words = slices.AppendSeq(words, strings.FieldsFuncSeq(run, rules.emoji.has))
	}
	for _, r := range text {
		if rules.emoji.has(r) {
			words = append(words, string(r))
		}
	}
	slices.Sort(words)
	return slices.Compact(words)
}
