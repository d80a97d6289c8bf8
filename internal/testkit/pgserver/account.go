package pgserver

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
)

// superuser is the role with which this package connects to the servers that it starts.
const superuser = "postgres"

// account is the operating system user that runs a server.
type account struct {
	uid, gid   int
	switchUser bool // the account differs from the caller's
}

func (a account) chown(path string) error {
	if !a.switchUser {
		return nil
	}
	return os.Chown(path, a.uid, a.gid)
}

// checkAccess returns an error unless the account can enter every directory of path. Root's home directory, for
// example, is usually closed to other users.
func (a account) checkAccess(path string) error {
	if !a.switchUser {
		return nil
	}
	for dir := path; ; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if err != nil {
			return err
		}
		if info.Mode().Perm()&0o001 == 0 && ownerOf(info) != a.uid {
			return fmt.Errorf("the server's user cannot enter %s", dir)
		}
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
}

// tempBase returns the parent directory for temporary servers: the first standard temporary directory that the account
// can enter.
func (a account) tempBase() (string, error) {
	var first error
	for _, dir := range []string{os.TempDir(), "/var/tmp", "/tmp"} {
		real, err := filepath.EvalSymlinks(dir)
		if err == nil {
			err = a.checkAccess(real)
		}
		if err == nil {
			return real, nil
		}
		first = cmp.Or(first, err)
	}
	return "", fmt.Errorf("find a temporary directory for the server: %w", first)
}
