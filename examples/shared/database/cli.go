package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const (
	daybookModule = "github.com/daybook-go/daybook"
	cliPackage    = daybookModule + "/cmd/daybook"

	serverDirVariable = "DAYBOOK_SERVER_DIR"
)

const remedies = `Do one of the following:
  - set ` + Variable + `=postgres://user:password@127.0.0.1:5432/database
  - add the command to your module, and run the program there: go get -tool ` + cliPackage + `
  - install or update the command in PATH: go install ` + cliPackage + `@latest`

// askCLI returns the URL that `daybook dev url` prints for this program.
func askCLI(ctx context.Context, out io.Writer) (string, error) {
	module := daybookModule
	if build, ok := debug.ReadBuildInfo(); ok {
		module = cmp.Or(build.Main.Path, module)
	}
	cmd, err := findCLI(ctx, module)
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	if err != nil && module == daybookModule {
		return findShared(ctx, out)
	}
	if err != nil {
		return "", fmt.Errorf("database: %s is not set, and the daybook command, which starts a local server, is not available:\n%w\n%s", Variable, err, remedies)
	}
	choice := "--module=" + module
	if module == daybookModule {
		choice = "--shared" // the database of `make run`
	}
	cmd.Args = append(cmd.Args, "dev", "url", choice)
	if dir := os.Getenv(serverDirVariable); dir != "" {
		absolute, err := filepath.Abs(dir) // the command may run in another directory
		if err != nil {
			return "", fmt.Errorf("database: %s %q: %w", serverDirVariable, dir, err)
		}
		cmd.Env = append(cmd.Environ(), serverDirVariable+"="+absolute)
	}
	cmd.Stderr = out
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // lets it clean up a half-started server
	cmd.WaitDelay = 10 * time.Second
	printed, err := cmd.Output()
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	if err != nil {
		return "", fmt.Errorf("database: `daybook dev url` failed: %w; fix the cause above, update that command if it lacks the flag %q, or set %s", err, choice, Variable)
	}
	url := strings.TrimSpace(string(printed))
	if url == "" { // pgx would connect to its default server
		return "", fmt.Errorf("database: %s printed no URL\n%s", cmd, remedies)
	}
	return url, nil
}

// findShared does the work of `daybook dev url --shared`, for a binary that runs away from its source.
func findShared(ctx context.Context, out io.Writer) (string, error) {
	url, release, err := pgserver.ForRun(ctx, out)
	if err != nil {
		return "", fmt.Errorf("database: %w", err)
	}
	release() // the server keeps running
	return url, nil
}

// findCLI returns the daybook command without arguments. It prefers the version that the program uses to the one in PATH.
func findCLI(ctx context.Context, module string) (*exec.Cmd, error) {
	var failures error
	for _, dir := range buildDirs(ctx, module) {
		if _, err := goOutput(ctx, dir, "list", "-buildvcs=false", "-deps", cliPackage); err != nil {
			failures = errors.Join(failures, err)
			continue
		}
		// `go tool` would ignore the build flags in GOFLAGS, and so compile the program's dependencies again.
		cmd := exec.CommandContext(ctx, "go", "run", cliPackage)
		cmd.Dir = dir
		return cmd, nil
	}
	cmd := exec.CommandContext(ctx, "daybook")
	if cmd.Err != nil {
		return nil, errors.Join(failures, cmd.Err)
	}
	return cmd, nil
}

// buildDirs returns the directories whose module may be able to build the command. The working directory counts only
// in the program's own module, because another module could replace the command with any code.
func buildDirs(ctx context.Context, module string) (dirs []string) {
	if modules, err := goOutput(ctx, ".", "list", "-m"); err == nil && slices.Contains(strings.Fields(modules), module) {
		dirs = append(dirs, ".")
	}
	if _, source, _, _ := runtime.Caller(0); filepath.IsAbs(source) { // -trimpath leaves no directory
		dirs = append(dirs, filepath.Dir(source))
	}
	return dirs
}

func goOutput(ctx context.Context, dir string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	cmd.WaitDelay = time.Second
	printed, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s (%w)", strings.TrimSpace(string(exit.Stderr)), err)
	}
	return strings.TrimSpace(string(printed)), err
}
