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

// save replaces the figures of one entry in the report. It drops those of entries that no longer exist.
func save(file, name string, figures []figure) error {
	var stored []figure
	data, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(data, &stored)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("read %s: %w", file, err)
	}
	rank := func(f figure) int {
		return slices.IndexFunc(groups, func(g group) bool { return g.name == path.Join(f.Group, f.Entry) })
	}
	stored = slices.DeleteFunc(stored, func(f figure) bool { return path.Join(f.Group, f.Entry) == name || rank(f) < 0 })
	for _, f := range figures {
		f.Group, f.Entry, _ = strings.Cut(name, "/")
		stored = append(stored, f)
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
