// Package build measures what a user's program costs to build after an edit.
package build

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"text/template"
	"time"
)

// kinds is the number of the program's aggregates, and of its views. It has twice as many commands.
const kinds = 9

//go:embed program.go.tmpl
var source string

// Program is a module of one package that uses one version of Daybook.
type Program struct {
	dir     string
	deposit int // the constant that each edit changes
}

// New writes a program into the empty directory dir, and builds it to fill the build cache. daybook is the absolute path
// of the source that it uses.
func New(ctx context.Context, dir, daybook string) (*Program, error) {
	sums, err := os.ReadFile(filepath.Join(daybook, "go.sum"))
	if err != nil {
		return nil, err
	}
	const module = "module example.com/program\ngo 1.27.0\nrequire github.com/daybook-go/daybook v0.0.0\nreplace github.com/daybook-go/daybook => %q\n"
	err = errors.Join(
		os.WriteFile(filepath.Join(dir, "go.mod"), fmt.Appendf(nil, module, daybook), 0o644),
		os.WriteFile(filepath.Join(dir, "go.sum"), sums, 0o644))
	if err != nil {
		return nil, err
	}
	// The build cache may hold the edits of an earlier run, so each run starts from another value.
	p := &Program{dir: dir, deposit: rand.IntN(1e9)}
	_, err = p.EditAndBuild(ctx)
	return p, err
}

// EditAndBuild changes a constant and builds the program. It returns the processor time of the go command, the compiler
// and the linker.
func (p *Program) EditAndBuild(ctx context.Context) (time.Duration, error) {
	p.deposit++
	if err := p.write(); err != nil {
		return 0, err
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-o", "program", ".")
	cmd.Dir = p.dir
	// These flags replace the caller's. With -trimpath, runs share the compiled packages of an extracted release.
	cmd.Env = append(cmd.Environ(), "GOFLAGS=-mod=mod -trimpath -buildvcs=false", "GOWORK=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("build the program: %w: %s", err, out)
	}
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
}

func (p *Program) write() error {
	program, err := template.New("program").Parse(source)
	if err != nil {
		return err
	}
	values := struct {
		Kinds   []int
		Deposit int
	}{Deposit: p.deposit}
	for kind := range kinds {
		values.Kinds = append(values.Kinds, kind+1)
	}
	var text bytes.Buffer
	if err := program.Execute(&text, values); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(p.dir, "main.go"), text.Bytes(), 0o644)
}

// Verify runs the last build on an empty database. It checks that the build has the last edit, and that every command
// and view works.
func (p *Program) Verify(ctx context.Context, url string) error {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, filepath.Join(p.dir, "program"), url)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("run the program: %w: %s", err, &stderr)
	}
	if want := strconv.Itoa(kinds * (p.deposit - 1)); string(out) != want {
		return fmt.Errorf("the program's views sum to %s, want %s", out, want)
	}
	return nil
}
