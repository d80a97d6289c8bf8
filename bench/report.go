package main

import (
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/checks/figures"
)

const reportFile = "figures.json"

// save replaces the figures of one entry in the report, whether the new ones are better or worse.
func save(file, name string, machine figures.Machine, measured []figure) error {
	stored, err := figures.Load(file)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	stored = slices.DeleteFunc(stored, func(f figure) bool { return f.Path() == name })
	for _, f := range measured {
		f.Machine = machine
		f.Group, f.Entry, _ = strings.Cut(name, "/")
		// The figure may have been stored before its group was split into entries.
		stored = slices.DeleteFunc(stored, func(old figure) bool { return old.Group == f.Group && old.Name == f.Name && old.Entry != f.Entry })
		stored = append(stored, f)
	}
	rank := func(f figure) int {
		return slices.IndexFunc(groups, func(g group) bool { return strings.HasPrefix(g.name+"/", f.Path()+"/") })
	}
	slices.SortStableFunc(stored, func(a, b figure) int { return rank(a) - rank(b) })
	return stored.Save(file)
}
