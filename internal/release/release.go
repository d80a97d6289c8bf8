// Package release provides the source of the released version. The API check of `make lint` and the upgrade test
// compare the working tree with it.
package release

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
)

// Commit is the release whose programs and stored data must keep working. It wrote schema 8.
const Commit = "5f22733"

// Extract writes the files of [Commit] from the git repository at root into the new or empty directory dir.
func Extract(ctx context.Context, root, dir string) error {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "git", "archive", "--format=zip", "-0", Commit)
	cmd.Dir, cmd.Stderr = root, &stderr
	archive, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("release: read commit %s: %w: %s: use a git clone with full history (git fetch --unshallow)",
			Commit, err, bytes.TrimSpace(stderr.Bytes()))
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return fmt.Errorf("release: read commit %s: %w", Commit, err)
	}
	return os.CopyFS(dir, files)
}
