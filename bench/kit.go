package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

// testsPerTurn is how often a build runs its test in one round.
const testsPerTurn = 8

// kitFigure compares the processor time of a trivial test under daybooktest with that on the latest release.
func kitFigure(ctx context.Context, _ *env) (figure, error) {
	temp, err := os.MkdirTemp("", "daybook-kit-")
	if err != nil {
		return figure{}, err
	}
	defer os.RemoveAll(temp)
	own, released, err := buildTwice(ctx, "./kit", temp)
	if err != nil {
		return figure{}, err
	}
	server, err := pgserver.Start(ctx, pgserver.Options{}) // as the kit starts it, without fsync
	if err != nil {
		return figure{}, err
	}
	defer server.Close()

	var sides []side
	for _, build := range []struct{ name, binary string }{{"Daybook", own}, {release.Version, released}} {
		if _, err := runKitTests(ctx, server, build.binary, 1); err != nil { // creates the template
			return figure{}, err
		}
		sides = append(sides, side{build.name, func() (float64, error) {
			spent, err := runKitTests(ctx, server, build.binary, testsPerTurn)
			return float64(spent.Milliseconds()) / testsPerTurn, err
		}})
	}
	ms, err := compare("processor ms per test", sides...)
	if err != nil {
		return figure{}, err
	}
	const name = "processor time of a trivial test, with PostgreSQL's"
	return newFigure("latest", name, "", "release "+release.Version, maxSlowdown, false, divide(ms[0], ms[1])), nil
}

// runKitTests returns the processor time that the program and the server spend on count tests.
func runKitTests(ctx context.Context, server *pgserver.Server, binary string, count int) (time.Duration, error) {
	before, err := familyTime(server.PID())
	if err != nil {
		return 0, err
	}
	cmd := exec.CommandContext(ctx, binary, "-test.count", strconv.Itoa(count))
	cmd.Env = append(os.Environ(), pgserver.TestVariable+"="+server.URL())
	if out, err := cmd.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("run the test: %w: %s", err, out)
	}
	after, err := familyTime(server.PID())
	return after - before + cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), err
}

// familyTime returns the processor time of a process and of its children, whether they run or have ended.
func familyTime(pid int) (time.Duration, error) {
	own := fmt.Sprintf("/proc/%d/stat", pid)
	for {
		_, before, err := readProcessStat(own)
		if err != nil {
			return 0, fmt.Errorf("read the server's processor time: %w: use Linux", err)
		}
		total := before
		files, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
		for _, file := range files {
			if parent, spent, err := readProcessStat(file); err == nil && parent == pid {
				total += spent
			}
		}
		// The time of a child that has ended meanwhile has passed to the parent.
		if _, after, _ := readProcessStat(own); after == before {
			return total, nil
		}
	}
}

// readProcessStat returns the parent of a process, and its processor time with that of its ended children.
func readProcessStat(file string) (parent int, spent time.Duration, _ error) {
	const (
		tick                   = 10 * time.Millisecond
		parentField, userField = 1, 11 // counted from the end of the process's name
	)
	data, err := os.ReadFile(file)
	if err != nil {
		return 0, 0, err
	}
	stat := string(data)
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	var user, system, childUser, childSystem int64
	_, err = fmt.Sscan(fields[parentField]+" "+strings.Join(fields[userField:], " "), &parent, &user, &system, &childUser, &childSystem)
	return parent, time.Duration(user+system+childUser+childSystem) * tick, err
}
