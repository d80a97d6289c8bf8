package release_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/checks/release/postingtest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/trickletest"
)

const (
	root = "../../.."
	// workingTree stands for the working tree where a commit is expected.
	workingTree = "working tree"

	// The source of these programs always comes from the working tree. Only the library is that of the release.
	bank    = "internal/checks/release/bank"
	shop    = "internal/checks/release/shop"
	fleet   = "internal/checks/release/fleet"
	courier = "internal/checks/release/courier"
	market  = "internal/checks/release/market"
	grocer  = "internal/checks/release/grocer"
	caterer = "internal/checks/release/caterer"

	// The source of these programs is that of the release.
	cli    = "cmd/daybook"
	ledger = "examples/ledger"
)

// compilerFlags are those of `make test`, so that the dependencies and the working tree come from the build cache.
var compilerFlags = []string{
	"-trimpath", "-gcflags=all=-l -dwarf=false", "-gcflags=std=", "-gcflags=github.com/jackc/...=",
	"-gcflags=github.com/daybook-go/daybook/internal/evolution/upcast=",
}

// buildDir holds the programs until all tests have ended.
var buildDir string

// builds has a function for each commit, which builds its programs on the first call and returns their directory.
var builds = map[string]func() (string, error){
	release.First:  buildOnce(release.First, bank, cli),
	release.Second: buildOnce(release.Second, bank, shop, cli),
	release.Third:  buildOnce(release.Third, bank, shop, fleet, courier, ledger, cli),
	release.Fourth: buildOnce(release.Fourth, bank, shop, fleet, courier, market, ledger, cli),
	release.Fifth:  buildOnce(release.Fifth, bank, shop, fleet, courier, market, grocer, ledger, cli),
	release.Sixth:  buildOnce(release.Sixth, bank, shop, fleet, courier, market, grocer, caterer, ledger, cli),
	release.Commit: buildOnce(release.Commit, bank, shop, fleet, courier, market, grocer, caterer, ledger, cli),
	workingTree:    buildOnce(workingTree, bank, shop, fleet, courier, market, grocer, caterer, ledger, cli),
}

func TestMain(m *testing.M) {
	trickletest.RunChild()
	postingtest.RunChild()
	dir, err := os.MkdirTemp("", "daybook-releases-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	buildDir = dir
	m.Run()
}

func buildOnce(commit string, packages ...string) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		module, flags := root, compilerFlags
		if commit != workingTree {
			flags = append(slices.Clip(flags), release.Unoptimized)
			module = filepath.Join(buildDir, commit, "source of "+path.Base(packages[0]))
			if err := extractWithPrograms(commit, module); err != nil {
				return "", err
			}
		}
		bin := filepath.Join(buildDir, commit, "bin")
		args := append([]string{"build", "-C", module, "-buildvcs=false", "-ldflags=-s -w", "-o", bin + string(filepath.Separator)}, flags...)
		for _, pkg := range packages {
			args = append(args, "./"+pkg)
		}
		cmd := exec.Command("go", args...)
		cmd.Env = append(os.Environ(), "GOGC=off", "GOMEMLIMIT=1GiB") // makes the compiler and the linker faster
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("build %s: %w\n%s", commit, err, out)
		}
		return bin, nil
	})
}

// extractWithPrograms extracts a release into dir, and gives it the working tree's source of the test programs. Its bank
// is the one without App.
func extractWithPrograms(commit, dir string) error {
	if err := release.Extract(context.Background(), root, commit, dir); err != nil {
		return err
	}
	const programs = "internal/checks/release"
	target := filepath.Join(dir, programs)
	if err := errors.Join(os.RemoveAll(target), os.CopyFS(target, os.DirFS(filepath.Join(root, programs)))); err != nil {
		return err
	}
	components := os.DirFS(filepath.Join(target, "testdata/components/bank"))
	if err := errors.Join(os.RemoveAll(filepath.Join(dir, bank)), os.CopyFS(filepath.Join(dir, bank), components)); err != nil {
		return err
	}
	for _, step := range upgradeSteps {
		file := filepath.Join(dir, step.file)
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		if !bytes.Contains(text, []byte(step.today)) {
			return fmt.Errorf("%s lacks %q: correct upgradeSteps", step.file, step.today)
		}
		if err := os.WriteFile(file, bytes.ReplaceAll(text, []byte(step.today), []byte(step.released)), 0o600); err != nil {
			return err
		}
	}
	return nil
}

// upgradeSteps are the steps of the changelog that the test programs have taken. A release gets the programs without
// them, so the working tree must finish with each step what a release has begun without it.
var upgradeSteps = []struct{ file, released, today string }{
	{shop + "/domain.go", "Send: saga.Send(", "Do: saga.Send("},
	{shop + "/domain.go", "", ".Offset(0)"},
	{shop + "/domain.go", "", " Late: window.CountLate,"},
	{courier + "/main.go", "", `cfg.Accept = append(cfg.Accept, "tenant-sql-converted")`},
	{fleet + "/main.go", "", `cfg.Accept = append(cfg.Accept, "tenant-sql-converted")`},
	{market + "/main.go", "", `cfg.Accept = append(cfg.Accept, "tenant-sql-converted")`},
	{grocer + "/payouts.go", "", ", bus.CallsOut()"},
	{market + "/domain.go", "", ", bus.CallsOut()"},
	{caterer + "/parties.go", "", ".Earlier(saga.IgnoreEarlier)"},
	{caterer + "/parties.go", "", " Earlier: saga.CountEarlier,"},
	{grocer + "/baskets.go", "", ".Earlier(saga.IgnoreEarlier)"},
	{grocer + "/baskets.go", "", " Earlier: saga.CountEarlier,"},
	{market + "/sagas.go", "", ".Earlier(saga.IgnoreEarlier)"},
	{market + "/sagas.go", "", " Earlier: saga.CountEarlier,"},
	{shop + "/domain.go", "", ".Earlier(saga.IgnoreEarlier)"},
	{grocer + "/payouts.go", "", ".HoldSecond()"},
	{market + "/sagas.go", "", ".HoldSecond()"},
	{grocer + "/payouts.go", `"pay"`, `saga.Item("pay", grower)`},
	{grocer + "/payouts.go", "", " Notifications: []string{},"},
	{market + "/sagas.go", "", ` Notifications: []string{"charge"},`},
	{shop + "/domain.go", "", " CompatibleWith: version - 1,"},
	{"internal/checks/release/library/main.go", "", " CompatibleWith: version - 1,"},
	{teller + "/main.go", "", ", saga.HoldSecond()"},
	{teller + "/main.go", "", ".HoldSecond()"},
	{caterer + "/parties.go", "", ".HoldSecond()"},
	{courier + "/domain.go", "", ".HoldSecond()"},
	{fleet + "/domain.go", "", ".HoldSecond()"},
	{grocer + "/baskets.go", "", ".HoldSecond()"},
	{shop + "/domain.go", "", ".HoldSecond()"},
	{shop + "/main.go", "", `Accept: []string{"erasure-unchecked:revenue"}`},
	{fleet + "/main.go", "", `, Accept: []string{"deletion-unchecked:saga-pickup"}`},
}

// program returns the executable of a package, built against the library at commit.
func program(t *testing.T, commit, pkg string) string {
	t.Helper()
	if testing.Short() && isOlder(commit) {
		t.Fatalf("a run with -short must not build release %s: call testscale.Long", commit)
	}
	bin, err := builds[commit]()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(bin, path.Base(pkg))
}

func command(t *testing.T, url, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Env = append(os.Environ(), "DAYBOOK_DATABASE_URL="+url)
	return cmd
}

// clientProgram returns a command that runs psql or pg_dump on the database of pool.
func clientProgram(t *testing.T, name string, pool *pgxpool.Pool, args ...string) *exec.Cmd {
	t.Helper()
	found, err := pgserver.FindBinaries(t.Context())
	livetest.Check(t, err)
	return exec.CommandContext(t.Context(), filepath.Join(found[0].Dir, name), append(args, "--dbname="+pgtest.URL(pool))...)
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

// serve starts a program that reads amounts. The returned post function sends an amount, and checks the sum that the
// process reads after that write.
func serve(t *testing.T, cmd *exec.Cmd) (post func(cents, want int), stop func()) {
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	livetest.Check(t, err)
	out, err := cmd.StdoutPipe()
	livetest.Check(t, err)
	livetest.Check(t, cmd.Start())
	post = func(cents, want int) {
		t.Helper()
		fmt.Fprintln(in, cents)
		var got int
		if _, err := fmt.Fscanln(out, &got); err != nil || got != want {
			t.Fatalf("%s reads %d, %v, want %d", cmd, got, err, want)
		}
	}
	return post, sync.OnceFunc(func() {
		_ = in.Close() // Wait reports a failure
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s: %v", cmd, err)
		}
	})
}
