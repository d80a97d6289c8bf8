package main

import (
	"regexp"
	"slices"
	"testing"
	"testing/fstest"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestOnlyDocumentedNamesNeedTheChangelog(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	tree := func(files map[string]string) string {
		all := fstest.MapFS{"go.mod": {Data: []byte("module example.com/m\ngo 1.27\n")}}
		for name, text := range files {
			all[name] = &fstest.MapFile{Data: []byte(text)}
		}
		return writeTree(t, all)
	}
	old := tree(map[string]string{
		"m.go": "package m; type Config struct{ Strict, Hidden bool }; func InReadme() {}",
		"p/p.go": `package p; import "example.com/m/internal/flow"; type Reply = flow.Reply
			type Step[S any] struct{ Send S }; func (*Step[S]) Chained() {}; type I interface{ M() }
			func Changed() {}; func Bare() {}; func InExample() {}; func InNote() {}; func Unshown() {}; func Twin() {}`,
		"q/q.go":                "package q; func Twin() {}",
		"examples/shop/shop.go": "package shop; type Cart struct{ Strict bool }",
		"gone/gone.go":          "package gone; func F() {}",
		"unshown/unshown.go":    "package unshown; func F() {}",
		"internal/flow/flow.go": "package flow; type Reply struct{ Late bool }",
		"README.md":             "Unshown is only a word here.\n```go\nm.InReadme(m.Config{Strict: true})\nstep().\n\tChained()\n```\n",
		"docs/guide.md":         "See `p.Changed`, `Bare`, `Step.Send`, `p.I`, `reply.Late`, `gone.F`, `shop.Cart`, and `Twin` as in `q.Twin`.",
		"docs/adr/note.md":      "`p.InNote`",
		"examples/main.go":      `package main; import "example.com/m/p"; func main() { p.InExample() }`,
	})
	current := func(changelog string) string {
		return tree(map[string]string{
			"m.go": "package m; type Config struct{}",
			"p/p.go": `package p; import "example.com/m/internal/flow"; type Reply = flow.Reply
				type Step[S any] struct{}; type I interface{ M(); N() }; func Changed(int) {}`,
			"q/q.go":                "package q; func Twin() {}",
			"internal/flow/flow.go": "package flow; type Reply struct{}",
			"CHANGELOG.md":          "# Changelog\n\n## 2.0.0\n\n### Upgrading from 1.0.0\n\n" + changelog,
		})
	}
	check := newTestAPICheck(t)

	// A name is not listed by a mention, as a replacement, or in an earlier release.
	err := check.compare(t.Context(), old, current("`p.Bare`\n\n| `p.Other` | `p.Changed` |\n\n## 1.0.0\n\n### Upgrading from 0.1\n\n| `gone` | x |\n"))
	if err == nil {
		t.Fatal("the removal of documented names has passed")
	}
	var got []string
	for _, match := range regexp.MustCompile("as `(.+)`").FindAllStringSubmatch(err.Error(), -1) {
		got = append(got, match[1])
	}
	slices.Sort(got)
	want := []string{"Reply.Late", "gone", "m.Config.Strict", "m.InReadme", "p.Bare", "p.Changed", "p.I", "p.InExample", "p.Step.Chained", "p.Step.Send"}
	if !slices.Equal(got, want) {
		t.Errorf("got the names %q, want %q, in:\n%v", got, want, err)
	}

	const table = "| `p.Reply.Late`, `example.com/m/gone`, `m.Config.Strict`, `m.InReadme` | x |\n" +
		"| `p.Bare`, `p.Changed`, `p.I`, `p.InExample`, `p.Step.Chained` and `p.Step.Send` | x |\n"
	if err := check.compare(t.Context(), old, current(table)); err != nil {
		t.Errorf("with all documented names listed: %v", err)
	}
}
