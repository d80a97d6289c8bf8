package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
)

const reportFile = "figures.json"

// save replaces the figures of one entry in the report.
func save(file, name string, figures []figure) error {
	var stored []figure
	data, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(data, &stored)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("read %s: %w", file, err)
	}
	stored = slices.DeleteFunc(stored, func(f figure) bool { return path.Join(f.Group, f.Entry) == name })
	for _, f := range figures {
		f.Group, f.Entry, _ = strings.Cut(name, "/")
		// The figure may have been stored before its group was split into entries.
		stored = slices.DeleteFunc(stored, func(old figure) bool { return old.Group == f.Group && old.Name == f.Name && old.Entry != f.Entry })
		stored = append(stored, f)
	}
	rank := func(f figure) int {
		return slices.IndexFunc(groups, func(g group) bool { return strings.HasPrefix(g.name+"/", path.Join(f.Group, f.Entry)+"/") })
	}
	slices.SortStableFunc(stored, func(a, b figure) int { return rank(a) - rank(b) })
	if data, err = json.MarshalIndent(stored, "", "  "); err != nil {
		return err
	}
	if err := os.WriteFile(file+".new", append(data, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}
