//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package pgserver

import (
	"errors"
	"os"
	"os/exec"
)

var errPlatform = errors.New("local servers need a Unix-like system")

// serverAccount always fails, so no server starts and the stubs below are never applied to one.
func serverAccount() (account, error) { return account{}, unavailable("%v", errPlatform) }

func detach(*exec.Cmd)               {}
func (account) detach(*exec.Cmd)     {}
func tryReap(int) (bool, string)     { return true, errPlatform.Error() }
func alive(int) bool                 { return false }
func servesDataDir(int, string) bool { return false }
func stopImmediate(int) error        { return errPlatform }
func stopFast(int) error             { return errPlatform }
func kill(int) error                 { return errPlatform }
func tryLock(*os.File) bool          { return false }
func ownerOf(os.FileInfo) int        { return -1 }
