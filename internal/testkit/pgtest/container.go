package pgtest

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const helperPackage = "github.com/daybook-go/daybook/internal/testkit/pgcontainer/helper"

// startDir is the directory of the package under test. It is read before a test can change the working directory.
var startDir, _ = os.Getwd()

// startContainer starts a container with testcontainers in a helper process, so that tests download and compile that
// library only when they need it. If the helper cannot be built, as without a network, it uses the docker or podman
// command.
func startContainer(ctx context.Context) (pgserver.Handle, error) {
	result, stop, helperErr := runHelper(ctx)
	switch {
	case helperErr == nil && result.Error == "":
		return pgserver.Handle{URL: result.URL, Detail: result.Detail, Close: stop}, nil
	case helperErr == nil && result.Unavailable:
		return pgserver.Handle{}, errors.Join(&pgserver.UnavailableError{Reason: result.Error}, stop())
	case helperErr == nil:
		return pgserver.Handle{}, errors.Join(errors.New(result.Error), stop())
	case ctx.Err() != nil:
		return pgserver.Handle{}, errors.Join(ctx.Err(), helperErr)
	}
	h, err := pgserver.Container().Open(ctx)
	if unavailable, ok := errors.AsType[*pgserver.UnavailableError](err); ok {
		unavailable.Reason += fmt.Sprintf("; %v", helperErr)
	}
	return h, err
}

// runHelper builds and starts the helper, and waits for its result. The helper runs until stop is called or this process
// exits. The caller must retain stop, or the garbage collector closes the helper's input. No goroutine remains, because
// tests detect leaked ones.
func runHelper(ctx context.Context) (result pgserver.HelperResult, stop func() error, err error) {
	// -mod=readonly ignores a vendor directory, which lacks the helper.
	list := exec.CommandContext(ctx, "go", "list", "-mod=readonly", "-find", "-f={{.Dir}}", helperPackage)
	var output strings.Builder
	list.Dir, list.Stderr = startDir, &output
	dir, err := list.Output()
	if err != nil {
		return result, nil, fmt.Errorf("find the testcontainers helper: %w: %s", err, strings.TrimSpace(output.String()))
	}
	// In its own directory, the helper builds with Daybook's go.mod and go.sum. Those of the user may lack testcontainers.
	run := exec.Command("go", "run", "-mod=readonly", "-modfile=", "-buildvcs=false", ".")
	run.Dir = strings.TrimSpace(string(dir))
	run.Env = append(run.Environ(), "GOWORK=off")
	stdin, inErr := run.StdinPipe()
	stdout, outErr := run.StdoutPipe()
	run.Stderr = run.Stdout
	if err := errors.Join(inErr, outErr, run.Start()); err != nil {
		return result, nil, fmt.Errorf("run the testcontainers helper: %w", err)
	}
	stop = func() error { return errors.Join(stdin.Close(), run.Wait()) }
	defer context.AfterFunc(ctx, func() {
		_ = run.Process.Kill() // ends the build
		_ = stdin.Close()      // ends the helper
	})()
	output.Reset()
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if json.Unmarshal(lines.Bytes(), &result) == nil && result.URL+result.Error != "" {
			return result, stop, nil
		}
		if !strings.HasPrefix(lines.Text(), "go: downloading ") {
			fmt.Fprintln(&output, lines.Text())
		}
	}
	return result, nil, fmt.Errorf("run the testcontainers helper: %v: %s", stop(), strings.TrimSpace(output.String()))
}
