package archtest

import (
	"slices"
	"strings"
)

// ruleFor returns the first rule that matches pkg.
func ruleFor(pkg string) (rule, bool) {
	for _, r := range rules {
		if r.pkg == pkg || matchesTree(pkg, r.pkg) {
			return r, true
		}
	}
	return rule{}, false
}

// allows reports whether the rule permits importing path, which must not be in the standard library.
func (r rule) allows(path string) bool {
	if own, ok := strings.CutPrefix(path+"/", module); ok {
		own = strings.TrimSuffix(own, "/")
		return slices.ContainsFunc(r.local, func(m string) bool {
			return m == "..." || m == own || matchesTree(own, m)
		}) || matchesTree(own, r.pkg) || slices.Contains(basics, own)
	}
	for _, group := range r.external {
		for _, prefix := range group {
			if prefix == anyModule || within(path, prefix) {
				return true
			}
		}
	}
	return false
}

// matchesTree reports whether pattern has the form "x/..." and pkg is x or a package below it.
func matchesTree(pkg, pattern string) bool {
	root, ok := strings.CutSuffix(pattern, "/...")
	return ok && within(pkg, root)
}

// within reports whether path equals prefix or is below it.
func within(path, prefix string) bool {
	return path == prefix || strings.HasPrefix(path, prefix+"/")
}

// isStandard reports whether path is in the standard library.
func isStandard(path string) bool {
	first, _, _ := strings.Cut(path, "/")
	return !strings.Contains(first, ".")
}

// isTestKit reports whether a package's name marks it as a helper for tests.
func isTestKit(pkg string) bool {
	return strings.HasSuffix(pkg, "test") || within(pkg, "internal/testkit/pgcontainer") // testcontainers imports testing
}
