package pgserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/internal/base/input"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

// passwordFile holds the password of the persistent container, in the persistent server's directory.
const passwordFile = "container.password"

// PersistentContainer returns a source that runs the persistent server in a container. The container and its volume
// outlive the program.
func PersistentContainer(opts PersistentOptions) Source {
	return Source{Name: "container engine", Open: func(ctx context.Context) (Handle, error) {
		c, err := findPersistentContainer(ctx)
		if err != nil {
			return Handle{}, err
		}
		dir := opts.Dir
		if dir == "" {
			if dir, err = PersistentDir(); err != nil {
				return Handle{}, err
			}
		}
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return Handle{}, withDirRemedy(err)
		}
		return c.openPersistent(ctx, filepath.Join(dir, passwordFile))
	}}
}

func findPersistentContainer(ctx context.Context) (container, error) {
	engine, err := findEngine(ctx)
	return container{engine: engine, name: "daybook-dev-" + strconv.Itoa(os.Geteuid()), database: persistentDatabase}, err
}

// openPersistent creates or starts the container, and leaves its password in file.
func (c container) openPersistent(ctx context.Context, file string) (Handle, error) {
	password, err := readPassword(file)
	if err != nil {
		return Handle{}, withDirRemedy(err)
	}
	found, err := c.inspect(ctx)
	if err != nil {
		createErr := c.create(ctx, password, "-v", c.name+":/var/lib/postgresql/data")
		found, err = c.inspect(ctx) // another command may have created it meanwhile
		if err != nil {
			return Handle{}, cmp.Or(createErr, err)
		}
	}
	if _, err := c.run(ctx, "start", c.name); err != nil {
		return Handle{}, c.withRemedy(ctx, err)
	}
	h, err := c.await(ctx, password)
	if isWrongPassword(err) { // the file is in a cache directory, which users empty
		password = cmp.Or(found.password(), password)
		h, err = c.recoverAccess(ctx, password)
	}
	if err != nil {
		return Handle{}, c.withRemedy(ctx, err)
	}
	if stored, _ := readPassword(file); stored != password { // the write reports a file that has become unusable
		if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
			return Handle{}, withDirRemedy(err)
		}
	}
	return h, nil
}

// readPassword returns the password in file, or a new one if the file is missing or damaged.
func readPassword(file string) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil && !os.IsNotExist(err) {
		return "", err
	}
	text, err = input.Decode(text)
	password := strings.TrimSpace(string(text))
	if err != nil || password == "" || safetext.Printable(password) != password {
		return newPassword(), nil
	}
	return password, nil
}

// password returns the password with which the container was created, or "".
func (i inspection) password() string {
	for _, variable := range i.Config.Env {
		if password, ok := strings.CutPrefix(variable, passwordVariable+"="); ok {
			return password
		}
	}
	return ""
}

// recoverAccess connects with the container's own password. A volume that is older than its container has another one,
// which recoverAccess replaces: the image trusts connections from inside the container.
func (c container) recoverAccess(ctx context.Context, password string) (Handle, error) {
	h, err := c.await(ctx, password)
	if !isWrongPassword(err) {
		return h, err
	}
	sql, err := setPasswordSQL(password)
	if err != nil {
		return Handle{}, err
	}
	cmd := engineCommand(ctx, c.engine, "exec", "-i", c.name, "psql", "-X", "-w", "-v", "ON_ERROR_STOP=1", "-U", superuser)
	cmd.Stdin = strings.NewReader(sql)
	if _, err := output(cmd); err != nil {
		return Handle{}, fmt.Errorf("container %s: the password of its data is not in %s, and cannot be replaced: %w", c.name, passwordFile, err)
	}
	return c.await(ctx, password)
}

func (c container) withRemedy(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("%w\nFor a new container with the same data, run `%[2]s rm -f %[3]s`. To start over, also run `%[2]s volume rm %[3]s` (this deletes its data)",
		err, filepath.Base(c.engine), c.name)
}

// StopForRun stops the server or the container that [ForRun] starts, and reports whether one was running. Their data is
// retained.
func StopForRun(ctx context.Context) (bool, error) {
	dir, err := PersistentDir()
	if err != nil {
		return false, fmt.Errorf("pgserver: stop: %w", err)
	}
	ran, err := StopPersistent(ctx, dir)
	if _, unsupported := errors.AsType[*UnavailableError](err); err != nil && !unsupported {
		return false, err
	}
	if _, err := os.Stat(filepath.Join(dir, passwordFile)); ran && err != nil {
		return true, nil // a container would belong to another directory
	}
	c, err := findPersistentContainer(ctx)
	if err != nil {
		return ran, ctx.Err() // without an engine, no container runs
	}
	if found, err := c.inspect(ctx); err != nil || !found.State.Running {
		return ran, ctx.Err()
	}
	if _, err := c.run(ctx, "stop", c.name); err != nil {
		return ran, fmt.Errorf("pgserver: stop container %s: %w", c.name, err)
	}
	return true, nil
}
