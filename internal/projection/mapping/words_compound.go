package mapping

import (
	"slices"
	"strings"
)

const (
	// longNumber is the number of digits from which people group the same number in different ways.
	longNumber = 7
	// shortestNumber keeps "12" from finding "1.2".
	shortestNumber = 3
)

// compound is a typed word, with the parts that its punctuation separates.
type compound struct {
	text  string
	parts []string
}

// isIdentifier reports whether the order of the parts matters. It does not in a list, or in a pair such as "Jean-Paul".
func (c compound) isIdentifier() bool {
	if len(c.parts) == 1 || strings.ContainsAny(c.text, ",&") {
		return false
	}
	return len(c.parts) > 2 || countDigits(c.text) > 0 || strings.HasPrefix(c.parts[0], c.parts[1])
}

// isAddress is false for a pair such as "ann@exa", of which either part may be unfinished.
func (c compound) isAddress() bool { return len(c.parts) > 2 && strings.Contains(c.text, "@") }

// match returns the condition that a row with added words has c.
func (c compound) match() tsquery {
	linked := anyOf(hasTail(c.parts), c.matchOtherLinks())
	switch {
	case !c.isIdentifier():
		return anyOf(linked, ifComplete(eachOf(c.parts, hasPrefix)))
	case c.isAddress():
		return linked
	}
	return anyOf(linked, c.matchSpaced())
}

// matchOtherLinks accepts a row that leaves out links of c, or has more. A typed link between digits counts where it tells
// numbers apart: "1.2" is not "12", and "1-11" is not "11-1".
func (c compound) matchOtherLinks() tsquery {
	joined := strings.Join(c.parts, "")
	digits := countDigits(joined)
	dotted := strings.ContainsAny(c.text, ".\u066b") && !c.isAddress()
	hasLoneDigit := slices.ContainsFunc(c.parts[1:], func(part string) bool { return len(part) == 1 })
	isPhoneNumber := digits == len(joined) && digits >= longNumber && !dotted && !hasLoneDigit
	switch {
	case tailOf(c.parts) == joined, isPhoneNumber:
		return matchJoined(joined)
	case dotted && digits < longNumber:
		return ""
	}
	return anyOf(ifComplete(hasPrefix(joined)), hasPrefix(tailSign+joined))
}

// matchSpaced accepts a row that has spaces for some links of c. A row does not store which words are neighbours, so it is
// enough that it has both parts, and does not link the first to something else.
func (c compound) matchSpaced() tsquery {
	groups := c.digitGroups()
	if len(groups) == 1 {
		return ""
	}
	var terms, spaces []tsquery
	for i, group := range groups {
		isLast := i+1 == len(groups)
		end := group[len(group)-1]
		if len(group) > 1 {
			terms = append(terms, hasTail(group))
		}
		if isLast {
			terms = append(terms, hasPrefix(end))
			break
		}
		space := lacksWord(continuedSign + end)
		spaces = append(spaces, space)
		terms = append(terms, hasWord(end), anyOf(space, hasTail(slices.Concat(group, groups[i+1]))))
	}
	return ifComplete(allOf(append(terms, anyOf(spaces...))...))
}

// digitGroups splits the parts at each link that is not between digits. A row links digits even across a space.
func (c compound) digitGroups() (groups [][]string) {
	start := 0
	for i := 1; i < len(c.parts); i++ {
		if !betweenDigits(c.parts[i-1], c.parts[i]) {
			groups = append(groups, c.parts[start:i])
			start = i
		}
	}
	return append(groups, c.parts[start:])
}

// hasTail returns the condition that the row links parts in this order. The last may be unfinished.
func hasTail(parts []string) tsquery {
	const window = sharedParts + 1 // so many neighbours are always in one piece
	whole := hasPrefix(tailSign + tailOf(parts))
	if len(parts) <= window {
		return whole
	}
	pieces := []tsquery{hasWord(cutWord)}
	for ; len(parts) >= window; parts = parts[1:] {
		pieces = append(pieces, hasTail(parts[:window]))
	}
	return anyOf(whole, allOf(pieces...))
}

// matchJoined returns the condition that the row has word, with any links inside it.
func matchJoined(word string) tsquery { return anyOf(ifComplete(hasPrefix(word)), startsTail(word)) }

// startsTail returns the condition that word starts a tail without its links.
func startsTail(word string) tsquery {
	if len(word) < shortestNumber || countDigits(word) < 2 {
		return hasPrefix(tailSign + word)
	}
	return anyOf(hasPrefix(tailSign+word), hasPrefix(numberSign+word))
}

func tailOf(parts []string) string {
	var tail strings.Builder
	for i, part := range parts {
		if i > 0 && betweenDigits(parts[i-1], part) {
			tail.WriteByte('.')
		}
		tail.WriteString(part)
	}
	return tail.String()
}

func betweenDigits(left, right string) bool { return isDigit(left[len(left)-1]) && isDigit(right[0]) }

func isDigit(b byte) bool { return '0' <= b && b <= '9' }

func countDigits(text string) (n int) {
	for i := range len(text) {
		if isDigit(text[i]) {
			n++
		}
	}
	return n
}
