package replaycheck

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// maxLines limits the lines that a message shows.
const maxLines = 20

// difference lists the leaves that only one of two images has, by path.
type difference []change

type change struct {
	leaf
	surplus int // negative if the first image has the leaf, and positive if the second has it
}

func compare(a, b Image) (d difference) {
	if !a.complete || !b.complete || slices.Equal(a.leaves, b.leaves) {
		return nil
	}
	surplus := make(map[leaf]int, len(a.leaves))
	for _, l := range a.leaves {
		surplus[l]--
	}
	for _, l := range b.leaves {
		surplus[l]++
	}
	for l, n := range surplus {
		if n != 0 {
			d = append(d, change{l, n})
		}
	}
	slices.SortFunc(d, func(x, y change) int { return cmp.Or(cmp.Compare(x.path, y.path), cmp.Compare(x.surplus, y.surplus)) })
	return d
}

// compareResults compares the results of two folds. A type with a method Equal decides for itself, because it may have
// several representations of one value.
func compareResults(a, b Image) difference {
	d := compare(a, b)
	for path, value := range a.custom {
		within := func(c change) bool {
			rest, ok := strings.CutPrefix(c.path, path)
			return ok && (rest == "" || rest[0] == '.' || rest[0] == '[')
		}
		if slices.ContainsFunc(d, within) && saysEqual(value, b.custom[path]) {
			d = slices.DeleteFunc(d, within)
		}
	}
	return d
}

func saysEqual(a, b reflect.Value) bool {
	defer func() { _ = recover() }() // the method has another signature, or b is missing
	return a.MethodByName("Equal").Call([]reflect.Value{b})[0].Bool()
}

// field names the first part that differs, without values.
func (d difference) field() string {
	if name := strings.Trim(d[0].field, ".[]"); name != "" {
		return "field " + name
	}
	return "the state"
}

// isTrivial reports whether nothing differs, apart from a counter that rises by one, such as a version.
func (d difference) isTrivial() bool {
	if len(d) != 2 || d[0].path != d[1].path {
		return len(d) == 0
	}
	n, err := strconv.Atoi(d[0].text)
	return err == nil && d[1].text == strconv.Itoa(n+1)
}

// show returns the lines of the difference. first and second name the images.
func (d difference) show(first, second string) string {
	var text strings.Builder
	fmt.Fprintf(&text, "(-%s +%s):", first, second)
	for _, c := range d[:min(len(d), maxLines)] {
		sign := '+'
		if c.surplus < 0 {
			sign = '-'
		}
		fmt.Fprintf(&text, "\n%c %s: %.200s", sign, cmp.Or(strings.TrimPrefix(c.path, "."), "state"), c.text)
	}
	if len(d) > maxLines {
		fmt.Fprintf(&text, "\nand %d more lines", len(d)-maxLines)
	}
	return text.String()
}
