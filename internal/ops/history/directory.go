package history

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

const (
	manifestName = "manifest.json"
	macroName    = "columns.sql"
	lockName     = ".lock"
	dataSuffix   = ".jsonl.gz"
)

var (
	partialPattern = regexp.MustCompile(`^(\d+\.jsonl\.gz|manifest\.json|columns\.sql)(\.\w+)?\.partial$`)
	urlPattern     = regexp.MustCompile(`^\w{2,}://`)
)

func dataName(after int64) string { return fmt.Sprintf("%012d%s", after, dataSuffix) }

// parseDataName reverses [dataName].
func parseDataName(name string) (after int64, ok bool) {
	after, err := strconv.ParseInt(strings.TrimSuffix(name, dataSuffix), 10, 64)
	return after, err == nil && after >= 0 && after%span == 0 && name == dataName(after)
}

func isData(name string) bool { return strings.HasSuffix(name, dataSuffix) }

// contents returns the names in dir, without those that an unused directory or volume may have.
func contents(dir string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: name a directory that this process may read and write", err)
	}
	for _, entry := range entries {
		if name := entry.Name(); name[0] != '.' && name != "lost+found" && !partialPattern.MatchString(name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// inspect returns the manifest of dir, or a new one if dir is unused. It needs no lock: a run writes the manifest
// first, and inspect reads it last.
func inspect(dir string) (*manifest, error) {
	names, err := contents(dir)
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(filepath.Join(dir, manifestName))
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && len(names) == 0:
		return &manifest{Format: format, Files: map[int64]file{}}, nil
	case missing:
		return nil, fmt.Errorf("the directory contains %q but no %s: export to an empty directory, or restore the manifest from a copy", names[0], manifestName)
	case err != nil:
		return nil, err
	}
	m, err := parseManifest(data)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if _, own := parseDataName(name); isData(name) && !own {
			return nil, fmt.Errorf("the directory contains %q, which readers would take for a part of the history: move it elsewhere", name)
		}
	}
	return m, nil
}

// lock creates dir, and waits until no other run uses it. The lock ends when the file is closed or the process ends.
func lock(ctx context.Context, dir string, logger *slog.Logger) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return nil, err
	}
	for first := true; ; first = false {
		held, err := tryLock(filepath.Join(dir, lockName))
		if err != nil {
			return nil, fmt.Errorf("lock the directory: %w: use a writable directory on a file system with locks", err)
		}
		if held != nil {
			return held, nil
		}
		if first {
			logger.Info("history files: waiting for another run")
		}
		if !backoff.Sleep(ctx, pollInterval) {
			return nil, fmt.Errorf("wait for another run: %w", ctx.Err())
		}
	}
}

// tidy removes the partial files of earlier runs, and outdates the data files that m does not describe. It reads only
// the files that may have been modified since the manifest was saved.
func tidy(dir string, m *manifest) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if after, own := parseDataName(entry.Name()); own && !m.Files[after].isWritten() {
			m.outdate(after)
		} else if partialPattern.MatchString(entry.Name()) {
			if err := os.Remove(filepath.Join(dir, entry.Name())); err != nil {
				return err
			}
		}
	}
	saved, unsaved := os.Stat(filepath.Join(dir, manifestName))
	for after, f := range m.Files {
		path := filepath.Join(dir, dataName(after))
		info, err := os.Stat(path)
		untouched := err == nil && unsaved == nil && info.Size() == f.Bytes && info.ModTime().Before(saved.ModTime())
		if !untouched && !f.matches(path) {
			m.outdate(after)
		}
	}
	return nil
}

// ensure replaces the file at path unless it already holds data.
func ensure(path string, data []byte) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return nil
	}
	return replace(path, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// replace gives path the output of write in one durable step. The partial file has a name of its own, so that a run
// which has lost its lock fails once its successor has removed that file.
func replace(path string, write func(io.Writer) error) error {
	f, err := os.OpenFile(path+"."+rand.Text()+".partial", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if err := write(f); err != nil {
		return err
	}
	if err := cmp.Or(f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	if dir, err := os.Open(filepath.Dir(path)); err == nil {
		defer dir.Close()
		_ = dir.Sync() // Windows and some file systems cannot; tidy notices a lost rename by the size
	}
	return nil
}
