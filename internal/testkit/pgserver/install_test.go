package pgserver

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// fakeSystem records commands instead of running them.
type fakeSystem struct {
	programs []string
	env      map[string]string
	fail     string // commands with this prefix fail
	ran      []string
	out      strings.Builder
}

func (f *fakeSystem) source(root bool) Source {
	return installer{
		out: &f.out, isRoot: root,
		getenv: func(k string) string { return f.env[k] },
		lookPath: func(p string) (string, error) {
			for _, have := range f.programs {
				if have == p {
					return "/bin/" + p, nil
				}
			}
			return "", exec.ErrNotFound
		},
		run: func(_ context.Context, _ io.Writer, argv ...string) error {
			if f.out.Len() == 0 && argv[len(argv)-1] != "true" {
				return errors.New("the command ran before it was printed")
			}
			line := strings.Join(argv, " ")
			f.ran = append(f.ran, line)
			if f.fail != "" && strings.HasPrefix(line, f.fail) {
				return errors.New("exit status 100")
			}
			return nil
		},
		next: Source{Name: "temporary server", Open: func(context.Context) (Handle, error) { return Handle{Detail: "fresh"}, nil }},
	}.source()
}

func TestInstallReasons(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		system fakeSystem
		root   bool
		reason string
	}{
		"forbidden":         {fakeSystem{programs: []string{"apt-get"}, env: map[string]string{"DAYBOOK_NO_INSTALL": "1"}}, true, "disabled by DAYBOOK_NO_INSTALL=1"},
		"no manager":        {fakeSystem{}, true, "no supported package manager was found"},
		"user without sudo": {fakeSystem{programs: []string{"dnf"}}, false, "dnf needs root, and sudo is not installed"},
		"sudo asks":         {fakeSystem{programs: []string{"apk", "sudo"}, fail: "sudo -n true"}, false, "apk needs root, and sudo asks for a password"},
		"install fails":     {fakeSystem{programs: []string{"apk"}, fail: "sh -c"}, true, "sh failed: exit status 100"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := c.system.source(c.root).Open(t.Context())
			var unavailableErr *UnavailableError
			if !errors.As(err, &unavailableErr) || unavailableErr.Reason != c.reason {
				t.Errorf("got %v, want %q", err, c.reason)
			}
		})
	}
}

func TestInstallPrintsRunsAndOpens(t *testing.T) {
	t.Parallel()
	f := fakeSystem{programs: []string{"sudo", "apt-get"}}
	h, err := f.source(false).Open(t.Context())
	if err != nil || h.Detail != "fresh" {
		t.Fatalf("Open = %+v, %v, want the handle of the next source", h, err)
	}
	if len(f.ran) != 2 || !strings.HasPrefix(f.ran[1], "sudo -n sh -c ") || !strings.Contains(f.ran[1], "apt-get install -y postgresql") {
		t.Errorf("ran %q, want a sudo check and then apt-get under sudo", f.ran)
	}
	if !strings.Contains(f.out.String(), "apt-get install -y postgresql") {
		t.Errorf("the command was not printed:\n%s", f.out.String())
	}
}

// The Debian script's drop-in file must disable the default cluster during the installation, and be removed afterwards.
func TestDebianInstallCreatesNoCluster(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	// The fake is a shell function. A new file can be busy (ETXTBSY) while another test forks, and the shell would
	// then run the real apt-get.
	fake := `fake_apt() { [ "$1" = update ] || cat ` + root + "/createcluster.d/*.conf; }\n"
	script := strings.NewReplacer("/etc/postgresql-common", root, "apt-get", "fake_apt").Replace(packageManagers[0].script)
	cmd := exec.CommandContext(t.Context(), "sh", "-c", fake+script)
	out, err := cmd.CombinedOutput()
	if err != nil || string(out) != "create_main_cluster = false\n" {
		t.Fatalf("the script printed %q (error %v), want the drop-in's contents", out, err)
	}
	left, err := os.ReadDir(root)
	if err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
