package operations

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// difference declares that an operation changes some facts on purpose.
type difference struct {
	scope scope
	// facts is a pattern of names, in which * stands for any text, and {a,b} for either.
	facts string
	// becomes returns the value after the operation, given that of the twin.
	becomes func(twin string) string
	reason  string
}

type scope int

const (
	target scope = iota
	everyTenant
)

func is(value string) func(string) string { return func(string) string { return value } }

func replacing(from, to string) func(string) string {
	return func(twin string) string { return strings.ReplaceAll(twin, from, to) }
}

// rule is a difference that applies to a tenant.
type rule struct {
	difference
	names *regexp.Regexp
}

func (w *world) rulesFor(t *tenant) (rules []rule) {
	wildcards := strings.NewReplacer(`\*`, ".*", `\{`, "(?:", ",", "|", `\}`, ")")
	for _, op := range w.applied {
		for _, d := range differences[op.name] {
			if d.scope == everyTenant || op.target == t {
				rules = append(rules, rule{d, regexp.MustCompile("^" + wildcards.Replace(regexp.QuoteMeta(d.facts)) + "$")})
			}
		}
	}
	return rules
}

// compareExactly checks the facts after a single operation. The first matching difference gives the only right value of
// a fact, and each difference must occur for each tenant in its scope.
func (w *world) compareExactly() {
	twin := readTwin(w.T)
	for _, t := range w.tenants {
		rules := w.rulesFor(t)
		occurred := make([]bool, len(rules))
		for _, name := range namesOf(twin, t.facts) {
			want := twin[name]
			if i := slices.IndexFunc(rules, func(r rule) bool { return r.names.MatchString(name) }); i >= 0 {
				want = rules[i].becomes(want)
				occurred[i] = occurred[i] || t.facts[name] != twin[name]
			}
			if t.facts[name] != want {
				w.Errorf("%s: %s is %q, want %q", t.name, name, t.facts[name], want)
			}
		}
		for i, r := range rules {
			if !occurred[i] {
				w.Errorf("%s: the difference %q does not occur, although %s: remove its row", t.name, r.facts, r.reason)
			}
		}
	}
}

// compare checks the facts after any number of operations. One operation can remove the cause of another's difference,
// so each matching difference may or may not apply.
func (w *world) compare() {
	twin := readTwin(w.T)
	for _, t := range w.tenants {
		rules := w.rulesFor(t)
		for _, name := range namesOf(twin, t.facts) {
			allowed := []string{twin[name]}
			for _, r := range rules {
				if r.names.MatchString(name) {
					for _, value := range allowed {
						allowed = append(allowed, r.becomes(value))
					}
				}
			}
			if !slices.Contains(allowed, t.facts[name]) {
				w.Errorf("%s: %s is %q, want one of %q", t.name, name, t.facts[name], slices.Compact(allowed))
			}
		}
	}
}

func namesOf(a, b facts) []string {
	all := maps.Clone(a)
	maps.Copy(all, b)
	return slices.Sorted(maps.Keys(all))
}
