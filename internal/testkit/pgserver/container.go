package pgserver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
)

const (
	containerImage = "postgres:17-alpine"
	// engineTimeout is how long a container engine may take to respond.
	engineTimeout = 3 * time.Second
	// containerTimeout limits pulling the image and starting the container.
	containerTimeout = 5 * time.Minute
)

// Container returns a source that starts a temporary server with the docker or podman command. The container is removed
// when the handle is closed or this process exits.
func Container() Source {
	return Source{Name: "container engine", Open: func(ctx context.Context) (Handle, error) {
		engine, err := findEngine(ctx)
		if err != nil {
			return Handle{}, err
		}
		name := "daybook-test-" + newPassword()[:12]
		remove := []string{engine, "rm", "-f", "-v", name}
		w, err := startWatcher(containerScript, remove...)
		if err != nil {
			return Handle{}, err
		}
		closer := func() error {
			out, err := exec.Command(remove[0], remove[1:]...).CombinedOutput()
			if err != nil {
				err = fmt.Errorf("remove container %s: %w: %s", name, err, tail(out))
			}
			return errors.Join(err, w.dismiss())
		}
		h, err := runContainer(ctx, engine, name, newPassword(), "postgres", "--rm")
		if err != nil {
			return Handle{}, errors.Join(err, closer())
		}
		h.Close = closer
		return h, nil
	}}
}

// containerScript is a watcher that runs its arguments, a remove command, unless it reads "closed" from its input.
const containerScript = `
trap '' HUP INT TERM QUIT
read -r line
[ "$line" = closed ] || exec "$@"
`

// PersistentContainer returns a source that runs the persistent server in a container. The container and its volume
// outlive the program.
func PersistentContainer(opts PersistentOptions) Source {
	return Source{Name: "container engine", Open: func(ctx context.Context) (Handle, error) {
		engine, err := findEngine(ctx)
		if err != nil {
			return Handle{}, err
		}
		p := &persistentServer{dir: opts.Dir}
		if p.dir == "" {
			if p.dir, err = PersistentDir(); err != nil {
				return Handle{}, err
			}
		}
		if err := os.MkdirAll(p.dir, 0o700); err != nil {
			return Handle{}, withDirRemedy(err)
		}
		password, err := p.containerPassword()
		if err != nil {
			return Handle{}, err
		}
		name := "daybook-dev-" + strconv.Itoa(os.Geteuid())
		if _, err := runEngine(ctx, engine, nil, "start", name); err == nil {
			return awaitContainer(ctx, engine, name, password, persistentDatabase)
		}
		return runContainer(ctx, engine, name, password, persistentDatabase, "-v", name+":/var/lib/postgresql/data")
	}}
}

// containerPassword returns the stored password, creating it on first use. It must not change, because the volume
// retains the password with which it was initialized.
func (p *persistentServer) containerPassword() (string, error) {
	file := filepath.Join(p.dir, "container.password")
	text, err := os.ReadFile(file)
	if err == nil {
		return strings.TrimSpace(string(text)), nil
	}
	if !os.IsNotExist(err) {
		return "", err
	}
	password := newPassword()
	return password, os.WriteFile(file, []byte(password+"\n"), 0o600)
}

// findEngine returns the path of the first container engine that responds in time.
func findEngine(ctx context.Context) (string, error) {
	var reasons []string
	for _, name := range []string{"docker", "podman"} {
		path, err := exec.LookPath(name)
		if err != nil {
			reasons = append(reasons, name+" is not installed")
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, engineTimeout)
		_, err = runEngine(ctx, path, nil, "ps", "-q")
		timedOut := ctx.Err() != nil
		cancel()
		switch {
		case err == nil:
			return path, nil
		case timedOut:
			reasons = append(reasons, fmt.Sprintf("%s did not respond within %s", name, engineTimeout))
		default:
			reasons = append(reasons, name+" is installed, but not running")
		}
	}
	return "", unavailable("%s", strings.Join(reasons, ", "))
}

// runEngine runs a command of the container engine. Pass passwords in env, because every user can read a process's
// arguments.
func runEngine(ctx context.Context, engine string, env []string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, engine, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", filepath.Base(engine), args[0], err, tail(out))
	}
	return string(out), nil
}

func runContainer(ctx context.Context, engine, name, password, database string, flags ...string) (Handle, error) {
	ctx, cancel := context.WithTimeout(ctx, containerTimeout)
	defer cancel()
	args := append([]string{"run", "-d", "--name", name, "-p", "127.0.0.1::5432",
		"-e", "POSTGRES_PASSWORD", "-e", "POSTGRES_DB=" + database}, flags...)
	args = append(args, containerImage, "-c", "max_connections=300", "-c", "max_prepared_transactions=100")
	if _, err := runEngine(ctx, engine, []string{"POSTGRES_PASSWORD=" + password}, args...); err != nil {
		return Handle{}, err
	}
	return awaitContainer(ctx, engine, name, password, database)
}

// awaitContainer looks up the container's port and waits until the server accepts connections. On its first start, the
// image runs a server without networking before the real one.
func awaitContainer(ctx context.Context, engine, name, password, database string) (Handle, error) {
	out, err := runEngine(ctx, engine, nil, "port", name, "5432/tcp")
	if err != nil {
		return Handle{}, err
	}
	first, _, _ := strings.Cut(strings.TrimSpace(out), "\n")
	_, text, err := net.SplitHostPort(first)
	if err != nil {
		return Handle{}, fmt.Errorf("%s port %s: invalid address %q", filepath.Base(engine), name, first)
	}
	port, err := strconv.Atoi(text)
	if err != nil {
		return Handle{}, fmt.Errorf("%s port %s: invalid port %q", filepath.Base(engine), name, text)
	}
	u := localURL(port, password, database)
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		version, err := pingOnce(ctx, u)
		if err == nil {
			return Handle{URL: u, Detail: fmt.Sprintf("%s container %s, version %s at 127.0.0.1:%d", filepath.Base(engine), name, version, port)}, nil
		}
		if !backoff.Sleep(ctx, 100*time.Millisecond) {
			return Handle{}, fmt.Errorf("container %s: connect to 127.0.0.1:%d: %w", name, port, redact(err, password))
		}
	}
}
