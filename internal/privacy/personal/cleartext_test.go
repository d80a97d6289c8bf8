package personal

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestCleartextIsFoundAtAnyDepth(t *testing.T) {
	type comment struct {
		Author, Text string
		Replies      []comment
		Quoted       map[string]comment
	}
	var fields []Field // as a catalog lists them
	var list func(path []string, rounds int)
	list = func(path []string, rounds int) {
		fields = append(fields, Field{Path: append(slices.Clip(path), "Text"), SubjectDepth: len(path), SubjectNames: []string{"Author"}})
		if rounds < ListedRounds {
			list(append(slices.Clip(path), "Replies"), rounds+1)
			list(append(slices.Clip(path), "Quoted", AnyKey), rounds+1)
		}
	}
	list([]string{"Thread"}, 0)
	var thread comment
	const levels = 40
	for n := levels - 1; n >= 0; n-- {
		inner := thread
		if thread = (comment{Author: fmt.Sprint(n), Text: "hello"}); n%3 == 0 {
			thread.Replies = []comment{inner}
		} else {
			thread.Quoted = map[string]comment{"first": inner}
		}
	}
	data, _ := json.Marshal(map[string]comment{"Thread": thread})
	found, _ := FindCleartext(data, fields)
	paths := map[string][]string{}
	for _, c := range found {
		paths[c.Subject()] = append(paths[c.Subject()], c.Path)
	}
	for n := range levels {
		want := map[int]string{1: "Thread.Replies.Text", 2: "Thread.Replies.Quoted.*.Text"}[n]
		if want == "" {
			want = "Thread.Text"
		}
		if got := strings.Join(paths[fmt.Sprint(n)], " "); got != want {
			t.Errorf("level %d: got the paths %q, want %q", n, got, want)
		}
	}
}
