package pgserver

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestWatcherNeedsNoShell(t *testing.T) {
	t.Parallel()
	w, err := startWatcherIn(filepath.Join(t.TempDir(), "no-sh"), containerScript)
	if err != nil {
		t.Fatal(err)
	}
	w.watch(0)
	if err := w.dismiss(); err != nil {
		t.Error(err)
	}
}

func TestMacInstallationsAreFoundNewestFirst(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	want := []string{
		"Applications/Postgres.app/Contents/Versions/18/bin",
		"Applications/Postgres.app/Contents/Versions/15/bin",
		"Library/PostgreSQL/17/bin",
		"opt/local/lib/postgresql16/bin",
	}
	for i, dir := range want {
		want[i] = filepath.Join(root, dir)
		if err := os.MkdirAll(want[i], 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if got := installDirs(root); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
