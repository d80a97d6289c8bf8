package pgserver

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// installTimeout limits the run of the package manager.
const installTimeout = 10 * time.Minute

// SystemPackages returns a source that installs PostgreSQL with the system's package manager and then opens next. It
// prints the command to out first, and needs root or passwordless sudo. It does not create or start a system cluster.
// DAYBOOK_NO_INSTALL=1 disables it.
func SystemPackages(out io.Writer, next Source) Source {
	return installer{
		out:      out,
		isRoot:   os.Geteuid() == 0,
		getenv:   os.Getenv,
		lookPath: exec.LookPath,
		run:      runCommand,
		next:     next,
	}.source()
}

type installer struct {
	out      io.Writer
	isRoot   bool
	getenv   func(string) string
	lookPath func(string) (string, error)
	run      func(ctx context.Context, out io.Writer, argv ...string) error
	next     Source
}

// packageManager holds the shell script that installs the server on systems that have program.
type packageManager struct{ program, script string }

var packageManagers = []packageManager{
	// A temporary drop-in file stops the package from creating and starting a cluster on port 5432, without changing
	// the user's own settings.
	{"apt-get", `set -e
d=/etc/postgresql-common/createcluster.d
f=$d/zz-daybook.conf
if [ -d $d ]; then trap 'rm -f $f' EXIT; else trap 'rm -f $f; rmdir $d' EXIT; fi
mkdir -p $d
echo "create_main_cluster = false" > $f
export DEBIAN_FRONTEND=noninteractive
apt-get update
apt-get install -y postgresql`},
	{"dnf", `dnf install -y postgresql-server`},
	{"apk", `apk add postgresql`},
	{"pacman", `pacman -S --noconfirm --needed postgresql`},
	{"zypper", `zypper --non-interactive install postgresql-server`},
}

func (i installer) source() Source {
	return Source{Name: "package manager", Open: func(ctx context.Context) (Handle, error) {
		argv, err := i.command(ctx)
		if err != nil {
			return Handle{}, err
		}
		fmt.Fprintf(i.out, "PostgreSQL is not installed; running:\n  %s\n(set DAYBOOK_NO_INSTALL=1 to disable this)\n",
			strings.ReplaceAll(strings.Join(argv, " "), "\n", "\n  "))
		ctx, cancel := context.WithTimeout(ctx, installTimeout)
		defer cancel()
		if err := i.run(ctx, i.out, argv...); err != nil {
			return Handle{}, unavailable("%s failed: %v", argv[0], err)
		}
		return i.next.Open(ctx)
	}}
}

// command returns the install command, or an UnavailableError if installing is disabled or impossible.
func (i installer) command(ctx context.Context) ([]string, error) {
	if i.getenv("DAYBOOK_NO_INSTALL") == "1" {
		return nil, unavailable("disabled by DAYBOOK_NO_INSTALL=1")
	}
	found := slices.IndexFunc(packageManagers, func(m packageManager) bool {
		_, err := i.lookPath(m.program)
		return err == nil
	})
	if found < 0 {
		return nil, unavailable("no supported package manager was found")
	}
	pm := packageManagers[found]
	argv := []string{"sh", "-c", pm.script}
	if i.isRoot {
		return argv, nil
	}
	if _, err := i.lookPath("sudo"); err != nil {
		return nil, unavailable("%s needs root, and sudo is not installed", pm.program)
	}
	if err := i.run(ctx, io.Discard, "sudo", "-n", "true"); err != nil {
		return nil, unavailable("%s needs root, and sudo asks for a password", pm.program)
	}
	return append([]string{"sudo", "-n"}, argv...), nil
}

func runCommand(ctx context.Context, out io.Writer, argv ...string) error {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdout, cmd.Stderr = out, out
	cmd.WaitDelay = 5 * time.Second
	return cmd.Run()
}
