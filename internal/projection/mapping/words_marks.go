package mapping

import (
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// PostgreSQL's normalize sorts each run of combining marks by swapping neighbours. That takes quadratic time, and no
// timeout interrupts it. Stored tables keep their expression, so Go refuses such text before the server sees it.

const (
	// freeMarks is the longest run of Unicode's stream-safe format. Its swaps are not counted.
	freeMarks = 30
	// maxSwaps is the limit for a state, and for a key. The server takes some milliseconds for them.
	maxSwaps = 20_000

	firstMark = '\u0300'
	// unknownClass stands for the combining class of a character that only a later Unicode has. It is above all others.
	unknownClass = 255
)

// sortsTooManyMarks reports whether normalizing texts could take more than maxSwaps. It takes linear time.
func sortsTooManyMarks(texts []string) bool {
	var s markSorter
	for _, text := range texts {
		s.endRun()
		for i, r := range text {
			if r < firstMark {
				s.endRun()
				continue
			}
			s.addCharacter(r, norm.NFKD.PropertiesString(text[i:]))
			if s.swaps > maxSwaps {
				return true
			}
		}
	}
	return false
}

// markSorter counts the swaps that sort marks by their combining class.
type markSorter struct {
	swaps int
	// length and classes describe the current run. Unicode has fewer than 60 classes.
	length  int
	classes []classCount
}

type classCount struct {
	class uint8
	count int
}

func (s *markSorter) endRun() {
	s.length = 0
	s.classes = s.classes[:0]
}

// addCharacter decomposes r by itself, because package norm would break up a long run.
func (s *markSorter) addCharacter(r rune, p norm.Properties) {
	switch parts := p.Decomposition(); {
	case parts != nil:
		for len(parts) > 0 {
			s.add(norm.NFKD.Properties(parts).CCC())
			_, size := utf8.DecodeRune(parts)
			parts = parts[size:]
		}
	case p.CCC() == 0 && r < 0x1f000 && unicode.Is(unicode.Cn, r): // emoji and ideographs follow
		s.add(unknownClass)
	default:
		s.add(p.CCC())
	}
}

func (s *markSorter) add(class uint8) {
	if class == 0 {
		s.endRun()
		return
	}
	s.length++
	seen := false
	for i, earlier := range s.classes {
		if s.length > freeMarks && (earlier.class > class || class == unknownClass) {
			s.swaps += earlier.count
		}
		if earlier.class == class {
			s.classes[i].count++
			seen = true
		}
	}
	if !seen {
		s.classes = append(s.classes, classCount{class, 1})
	}
}
