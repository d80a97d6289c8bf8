package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/figures"
)

func TestSelectGroups(t *testing.T) {
	selected, err := selectGroups("stream, dispatch/unordered,dispatch")
	var names []string
	for _, g := range selected {
		names = append(names, g.name)
	}
	if want := []string{"stream", "dispatch/unordered", "dispatch/keyed"}; err != nil || !slices.Equal(names, want) {
		t.Errorf("got %q, want %q; error %v", names, want, err)
	}
	if _, err := selectGroups("stream,peer"); err == nil || !strings.Contains(err.Error(), `"peer"`) {
		t.Errorf("unknown group: got error %v", err)
	}
}

func TestSaveReplacesOnlyItsEntry(t *testing.T) {
	file := filepath.Join(t.TempDir(), reportFile)
	for _, run := range [][2]string{{"read", "read"}, {"peers", "append"}, {"peers/load", "old load"}, {"peers/append", "append"}, {"peers/load", "load"}} {
		if err := save(file, run[0], figures.Machine{}, []figure{{Name: run[1]}}); err != nil {
			t.Fatal(err)
		}
	}
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var stored []struct{ Name string }
	want := []struct{ Name string }{{"append"}, {"load"}, {"read"}}
	if err := json.Unmarshal(data, &stored); err != nil || !slices.Equal(stored, want) {
		t.Errorf("got %v, want %v; error %v", stored, want, err)
	}
}

func TestSaveStoresTheLatestRunWithItsMachine(t *testing.T) {
	file := filepath.Join(t.TempDir(), reportFile)
	fast, slow := figures.Machine{Cores: 16}, figures.Machine{Cores: 2}
	other := figure{Group: "read", Name: "rate", Measured: 3, Machine: fast}
	best := figure{Group: "hot", Name: "rate", Measured: 2, Bound: 1.5, AtLeast: true, OK: true, Machine: fast}
	latest := figure{Group: "hot", Name: "rate", Measured: 1, Bound: 1.5, AtLeast: true, Machine: slow}
	for _, f := range []figure{other, best, latest} {
		measured := f
		measured.Machine = figures.Machine{}
		if err := save(file, f.Group, f.Machine, []figure{measured}); err != nil {
			t.Fatal(err)
		}
	}
	stored, err := figures.Load(file)
	if want := (figures.Report{other, latest}); err != nil || !reflect.DeepEqual(stored, want) {
		t.Errorf("got %#v, want %#v; error %v", stored, want, err)
	}
}
