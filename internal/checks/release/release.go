// Package release extracts the source code of released versions from git, and reads the table of releases and the
// changelog. Its tests check that the documented programs of the latest release pass with the working tree, and that the
// working tree opens the data of every release and finishes its work.
package release

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
)

// These commits are the releases whose stored data must open.
const (
	// First is the first release. It uses schema version 8.
	First = "5f22733"
	// Second is the second release. It uses schema version 15.
	Second = "c481233"
	// Third is the third release. It uses schema version 33.
	Third = "b12a9cb"
	// Fourth is the fourth release. It uses schema version 55.
	Fourth = "b93cd91c"
	// Fifth is the fifth release. It uses schema version 62.
	Fifth = "ee8c4b46"
	// Sixth is the sixth release. It uses schema version 64.
	Sixth = "748c820b"
	// Commit is the latest release. It uses schema version 70.
	Commit = "0171b5ee"
)

// Version is the version of [Commit], by which pages and figures name it.
const Version = "0.7"

// Unoptimized is a flag of the go command that halves the time needed to compile a release. The upgrade tests and the API
// check both use it, so they share the compiled packages.
const Unoptimized = "-gcflags=github.com/daybook-go/daybook/...=-N -l -dwarf=false"

// Extract writes the files of a commit from the git repository at root into the new or empty directory dir.
func Extract(ctx context.Context, root, commit, dir string) error {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "git", "archive", "--format=zip", "-0", commit)
	cmd.Dir, cmd.Stderr = root, &stderr
	archive, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("release: read commit %s: %w: %s: use a git clone with full history (git fetch --unshallow)",
			commit, err, bytes.TrimSpace(stderr.Bytes()))
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return fmt.Errorf("release: read commit %s: %w", commit, err)
	}
	return os.CopyFS(dir, files)
}
