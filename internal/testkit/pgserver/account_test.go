//go:build unix

package pgserver

import (
	"os"
	"os/user"
	"strconv"
	"syscall"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The user "nobody" is the fallback on machines that have no user "postgres".
func TestServerRunsAsFallbackUser(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	as := account{uid: os.Geteuid(), gid: os.Getegid()}
	if as.uid == 0 { // only root can, and must, switch users
		u, err := user.Lookup("nobody")
		if err != nil {
			t.Fatal(err)
		}
		uid, err := strconv.ParseInt(u.Uid, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		as = account{uid: int(uint32(uid)), gid: int(uint32(uid)), switchUser: true}
	}
	s, err := startAs(t.Context(), as, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	info, err := os.Stat(s.data())
	if err != nil {
		t.Fatal(err)
	}
	if got := int(info.Sys().(*syscall.Stat_t).Uid); got != as.uid || info.Mode().Perm() != 0o700 {
		t.Errorf("the data directory has owner %d and mode %o, want %d and 700", got, info.Mode().Perm(), as.uid)
	}
	if _, err := pingOnce(t.Context(), s.URL()); err != nil {
		t.Error(err)
	}
}
