// Package release provides the source of the released versions. The API check of `make lint` and the upgrade tests
// compare the working tree with them.
package release

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
)

// The releases whose programs and stored data must keep working.
const (
	// First wrote schema 8.
	First = "5f22733"
	// Commit is the latest release. It wrote schema 15, and its API contains that of every earlier release.
	Commit = "c481233"
)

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
