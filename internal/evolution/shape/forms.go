package shape

import (
	"hash/maphash"
	"slices"
)

// formLimits bounds the distinct forms that are recorded for one decoder, at each level of [coarsen]. An enum stays
// below the first limit. Amounts and IDs reach it, and after that are sampled only if they have a new pattern.
var formLimits = [...]int{300, 200, 100}

// Decoders returns a key for each field of the entries that the code reads with the application's own decoder.
func (s Set) Decoders(entries ...Entry) (keys []string) {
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

// Sampler runs the application's own decoders on stored payloads, and selects a bounded sample that has each distinct
// form of their values. Adding that sample to a new Sampler, in the same order, restores its state.
type Sampler struct {
	survey   *Survey
	seed     maphash.Seed
	forms    map[decoder]*[len(formLimits)]map[uint64]bool
	novel    bool
	problems []Problem
}

type decoder struct{ kind, contentType string }

// Sampler returns an empty sampler.
func (s Set) Sampler() *Sampler {
	p := &Sampler{survey: s.Survey(), seed: maphash.MakeSeed(), forms: map[decoder]*[len(formLimits)]map[uint64]bool{}}
	p.survey.sampler = p
	return p
}

// Add inspects a payload as [Survey.Add] does, and reports whether it belongs in the sample. position may be 0.
func (p *Sampler) Add(e Entry, data []byte, position int64) bool {
	known := len(p.problems)
	p.novel = false
	p.survey.Add(e, data, false)
	for i := known; i < len(p.problems); i++ {
		p.problems[i].Position, p.novel = position, true
	}
	return p.novel
}

// Problems returns the fields with values that their decoder rejects, or reads as zero.
func (p *Sampler) Problems() []Problem { return p.problems }

func (p *Sampler) reject(problem Problem) {
	if len(p.problems) < maxProblems && !slices.ContainsFunc(p.problems, problem.Same) {
		p.problems = append(p.problems, problem)
	}
}

// noteForm records the forms of a value, and reports whether one of them is new.
func (p *Sampler) noteForm(d decoder, value []byte) (novel bool) {
	levels := p.forms[d]
	if levels == nil {
		levels = &[...]map[uint64]bool{{}, {}, {}}
		p.forms[d] = levels
	}
	for level, forms := range levels {
		if len(forms) == formLimits[level] {
			continue
		}
		if form := maphash.Bytes(p.seed, coarsen(value, level)); !forms[form] {
			forms[form], p.novel, novel = true, true, true
		}
	}
	return novel
}

// coarsen returns the value itself at level 0. Level 1 replaces each run of digits and binary data by one digit, so
// "12.50 EUR" becomes "0.0 EUR". Level 2 also replaces letters.
func coarsen(value []byte, level int) []byte {
	if level == 0 {
		return value
	}
	var form []byte
	for _, b := range value {
		letter := 'a' <= b|0x20 && b|0x20 <= 'z'
		if varies := b < ' ' || b > '~' || '0' <= b && b <= '9' || letter && level > 1; !varies {
			form = append(form, b)
		} else if len(form) == 0 || form[len(form)-1] != '0' {
			form = append(form, '0')
		}
	}
	return form
}
