package shape

import (
	"hash/maphash"
	"slices"
)

// patternLimits is the most patterns that a [Sampler] remembers for one type, at each level of [coarsen]. At level 0
// every distinct value is a pattern, so all values of an enum are sampled. Amounts and IDs soon reach that limit. After
// that, such a value is sampled only if it has a new pattern at a coarser level.
var patternLimits = [...]int{300, 200, 100}

// CustomDecodedFields returns the fields of the entries that are decoded by an unmarshal method of the application,
// such as UnmarshalText. Each result has the form "<type name> <field name> <kind>". The results are sorted.
func (s Set) CustomDecodedFields(entries ...Entry) (keys []string) {
	for _, e := range entries {
		seen := map[*Node]bool{}
		var walk func(n *Node, field string)
		walk = func(n *Node, field string) {
			switch {
			case n == nil:
			case n.OwnDecoder:
				keys = append(keys, e.Name+" "+field+" "+n.Kind)
			case !seen[n]:
				seen[n] = true
				walk(n.Key, field)
				walk(n.Elem, field)
				for name, f := range n.Fields {
					walk(f.Node, name)
				}
			}
		}
		walk(s.reader(e).root, "")
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// Sampler runs the application's unmarshal methods on stored payloads, and selects a small sample of these payloads for
// later checks. The sample has an example of each pattern of value; for instance, "12.50 EUR" and "3.99 EUR" have the
// same pattern. Adding the sample to a new Sampler, in the same order, restores the state of this one.
type Sampler struct {
	survey   *Survey
	seed     maphash.Seed
	patterns map[decoderKey]*[len(patternLimits)]map[uint64]bool
	foundNew bool
	problems []Problem
}

// decoderKey identifies an unmarshal method by the type that it decodes and the content type of the payload.
type decoderKey struct{ kind, contentType string }

// Sampler returns an empty sampler.
func (s Set) Sampler() *Sampler {
	p := &Sampler{survey: s.Survey(), seed: maphash.MakeSeed(), patterns: map[decoderKey]*[len(patternLimits)]map[uint64]bool{}}
	p.survey.sampler = p
	return p
}

// Add inspects a payload as [Survey.Add] does. It reports whether the payload belongs in the sample, because it has a
// new pattern or a new problem. position is the event's position, or 0 if the payload is not an event.
func (p *Sampler) Add(e Entry, data []byte, position int64) bool {
	known := len(p.problems)
	p.foundNew = false
	p.survey.Add(e, data, false)
	for i := known; i < len(p.problems); i++ {
		p.problems[i].Position, p.foundNew = position, true
	}
	return p.foundNew
}

// Problems returns a problem for each field that has a stored value that its unmarshal method rejects or decodes to
// zero.
func (p *Sampler) Problems() []Problem { return p.problems }

func (p *Sampler) reject(problem Problem) {
	if len(p.problems) < maxProblems && !slices.ContainsFunc(p.problems, problem.Same) {
		p.problems = append(p.problems, problem)
	}
}

// recordPatterns records the pattern of a value at each level of [coarsen], and reports whether one of them is new.
func (p *Sampler) recordPatterns(d decoderKey, value []byte) (novel bool) {
	levels := p.patterns[d]
	if levels == nil {
		levels = &[...]map[uint64]bool{{}, {}, {}}
		p.patterns[d] = levels
	}
	for level, seen := range levels {
		if len(seen) == patternLimits[level] {
			continue
		}
		if pattern := maphash.Bytes(p.seed, coarsen(value, level)); !seen[pattern] {
			seen[pattern], p.foundNew, novel = true, true, true
		}
	}
	return novel
}

// coarsen returns the pattern of a value. At level 0 that is the value itself. Level 1 replaces each run of digits and
// non-printable bytes by "0", so "12.50 EUR" becomes "0.0 EUR". Level 2 also replaces letters, which gives "0.0 0".
func coarsen(value []byte, level int) []byte {
	if level == 0 {
		return value
	}
	var pattern []byte
	for _, b := range value {
		letter := 'a' <= b|0x20 && b|0x20 <= 'z'
		if varies := b < ' ' || b > '~' || '0' <= b && b <= '9' || letter && level > 1; !varies {
			pattern = append(pattern, b)
		} else if len(pattern) == 0 || pattern[len(pattern)-1] != '0' {
			pattern = append(pattern, '0')
		}
	}
	return pattern
}
