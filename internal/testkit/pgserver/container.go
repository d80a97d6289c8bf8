package pgserver

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

const (
	// ContainerImage names its registry, because Podman refuses a short name unless it can ask which one is meant.
	ContainerImage = "docker.io/library/postgres:17-alpine"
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
		c := container{engine: engine, name: name, database: "postgres"}
		password := newPassword()
		if err := c.create(ctx, password); err != nil { // with --rm, a failed start would leave no log
			return Handle{}, errors.Join(err, closer())
		}
		h, err := c.await(ctx, password)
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
		_, err = output(engineCommand(ctx, path, "ps", "-q"))
		timedOut := ctx.Err() != nil
		cancel()
		switch {
		case err == nil:
			return path, nil
		case timedOut:
			reasons = append(reasons, fmt.Sprintf("%s did not respond within %s", name, engineTimeout))
		default:
			reasons = append(reasons, fmt.Sprintf("%s is installed, but not running or not accessible (%v)", name, err))
		}
	}
	return "", unavailable("%s", strings.Join(reasons, ", "))
}

// engineCommand returns a command of the container engine. Pass passwords in its environment or input, because every user
// can read a process's arguments.
func engineCommand(ctx context.Context, engine string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, engine, args...)
	cmd.WaitDelay = time.Second
	return cmd
}

// output runs an [engineCommand], and returns its standard output without the engine's warnings.
func output(cmd *exec.Cmd) ([]byte, error) {
	var warnings bytes.Buffer
	cmd.Stderr = &warnings
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", filepath.Base(cmd.Path), cmd.Args[1], err, tail(append(out, warnings.Bytes()...)))
	}
	return out, nil
}

// container is a container of [ContainerImage]. It need not exist.
type container struct{ engine, name, database string }

// inspection is the part of a container's description that Docker and Podman have in common.
type inspection struct {
	State struct {
		Running  bool
		ExitCode int
	}
	Config struct{ Env []string }
}

const passwordVariable = "POSTGRES_PASSWORD"

func (c container) run(ctx context.Context, args ...string) ([]byte, error) {
	return output(engineCommand(ctx, c.engine, args...))
}

// inspect fails if the container does not exist.
func (c container) inspect(ctx context.Context) (inspection, error) {
	out, err := c.run(ctx, "container", "inspect", c.name)
	if err != nil {
		return inspection{}, err
	}
	var found [1]inspection
	err = json.Unmarshal(out, &found)
	return found[0], err
}

// create pulls the image if necessary, and starts the container.
func (c container) create(ctx context.Context, password string, flags ...string) error {
	ctx, cancel := context.WithTimeout(ctx, containerTimeout)
	defer cancel()
	args := append([]string{"run", "-d", "--name", c.name, "-p", "127.0.0.1::5432",
		"-e", passwordVariable, "-e", "POSTGRES_DB=" + c.database}, flags...)
	args = append(args, ContainerImage, "-c", "max_connections=300", "-c", "max_prepared_transactions=100")
	cmd := engineCommand(ctx, c.engine, args...)
	cmd.Env = append(cmd.Environ(), passwordVariable+"="+password)
	if _, err := output(cmd); err != nil {
		return fmt.Errorf("%w; check that `%s pull %s` works, or install PostgreSQL", err, filepath.Base(c.engine), ContainerImage)
	}
	return nil
}

// await waits until the server accepts or refuses the password, or the container exits. On its first start, the image
// runs a server without networking before the real one.
func (c container) await(ctx context.Context, password string) (Handle, error) {
	port, err := c.port(ctx)
	if err != nil {
		return Handle{}, c.explain(ctx, err)
	}
	u := localURL(port, password, c.database)
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		version, err := pingOnce(starting, u)
		if err == nil {
			return Handle{URL: u, Detail: fmt.Sprintf("%s container %s, version %s at 127.0.0.1:%d", filepath.Base(c.engine), c.name, version, port)}, nil
		}
		if pgErr, answered := errors.AsType[*pgconn.PgError](err); answered && pgErr.Code != cannotConnectNow {
			return Handle{}, fmt.Errorf("container %s: %w", c.name, pgErr)
		}
		found, inspectErr := c.inspect(ctx)
		if inspectErr != nil || !found.State.Running || !backoff.Sleep(starting, 200*time.Millisecond) {
			return Handle{}, c.explain(ctx, fmt.Errorf("connect to 127.0.0.1:%d, which needs an engine on this machine: %w", port, redact(err, password)))
		}
	}
}

func (c container) port(ctx context.Context) (int, error) {
	out, err := c.run(ctx, "port", c.name, "5432/tcp")
	if err != nil {
		return 0, err
	}
	first, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	_, text, _ := net.SplitHostPort(first) // the port is empty after an error
	port, err := strconv.Atoi(text)
	if err != nil {
		return 0, fmt.Errorf("%s port: invalid address %q", filepath.Base(c.engine), first)
	}
	return port, nil
}

// explain adds the end of the container's log to the error of a start. An exit replaces the error, which is its symptom.
func (c container) explain(ctx context.Context, failure error) error {
	if found, err := c.inspect(ctx); err == nil && !found.State.Running {
		failure = fmt.Errorf("exited with code %d at its start", found.State.ExitCode)
	}
	log, _ := engineCommand(ctx, c.engine, "logs", "--tail", "5", c.name).CombinedOutput() // or the reason why there is none
	return fmt.Errorf("container %s: %w; its log ends with: %s", c.name, failure, safetext.Printable(tail(log)))
}
