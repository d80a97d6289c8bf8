package archtest

import "strings"

// layerOf returns the index in layers of the layer that holds pkg. It reports false if there is none.
func layerOf(pkg string) (int, bool) {
	found := 0
	longest := -1
	for i, l := range layers {
		for _, tree := range l.trees {
			if within(pkg, tree) && len(tree) > longest {
				found = i
				longest = len(tree)
			}
		}
	}
	return found, longest >= 0
}

// localName returns a package's path within this module, or "" for the root package. It reports false for a package of
// another module.
func localName(path string) (string, bool) {
	name, ok := strings.CutPrefix(path+"/", module)
	return strings.TrimSuffix(name, "/"), ok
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
