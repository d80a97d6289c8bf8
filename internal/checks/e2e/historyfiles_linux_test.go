package e2e_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestHistoryFilesSurviveFullDisk(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s, r, notes := newFaultSite(t)
	s.export(r, 1, 2, notes)
	r.add("note-b", jotted{"c"})
	_, err := r.ExportHistory(t.Context(), s.dir, 1, eventstore.NewCatalog(watchJotted(func(string) { fillDisk(t, s.dir) })))
	apptest.WantError(t, err, "no space left", "the next run continues")
	s.wantPartials(0)
	wantHistory(t, s.dir, "a", "b")
	s.export(r, 1, 1, notes)
	wantHistory(t, s.dir, "a", "b", "c")
}

// fillDisk points this process's open partial files in dir at /dev/full.
func fillDisk(t *testing.T, dir string) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	livetest.Check(t, err)
	defer full.Close()
	dir, err = filepath.EvalSymlinks(dir)
	livetest.Check(t, err)
	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		if path, _ := os.Readlink(link); filepath.Dir(path) == dir && strings.HasSuffix(path, ".partial") {
			fd, _ := strconv.Atoi(filepath.Base(link))
			livetest.Check(t, syscall.Dup3(int(full.Fd()), fd, syscall.O_CLOEXEC))
		}
	}
}
