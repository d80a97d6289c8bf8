package integration_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A module without replace directives installs the broker packages from an untagged commit of the working tree. It has a
// module cache of its own, which is filled from the real one.
func TestInstallFromOutside(t *testing.T) {
	const module = "github.com/daybook-go/daybook"
	run := func(dir string, argv ...string) string {
		t.Helper()
		var stderr bytes.Buffer
		cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
		cmd.Dir, cmd.Stderr = dir, &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%q: %v\n%s", argv, err, &stderr)
		}
		return strings.TrimSpace(string(out))
	}
	run("..", "go", "mod", "download")
	dependencies := run("..", "go", "env", "GOMODCACHE") + "/cache/download"
	goCommand := run("..", "go", "env", "GOROOT") + "/bin/go" // a downloaded toolchain is not in the new cache
	repository, cache, proxy := t.TempDir(), t.TempDir(), t.TempDir()
	for name, value := range map[string]string{
		"GOENV": "off", "GOWORK": "off", "GOSUMDB": "off", "GOFLAGS": os.Getenv("GOFLAGS") + " -modcacherw -buildvcs=false",
		"GOMODCACHE": cache, "GOPROXY": "file://" + proxy + ",file://" + dependencies,
		"GIT_CONFIG_GLOBAL": os.DevNull, "GIT_ALLOW_PROTOCOL": "file", "GIT_CONFIG_COUNT": "1",
		"GIT_CONFIG_KEY_0": "url.file://" + repository + ".insteadOf", "GIT_CONFIG_VALUE_0": "https://" + module,
	} {
		t.Setenv(name, value)
	}
	run(repository, "git", "init", "--bare")
	git := []string{"git", "--git-dir", repository, "--work-tree", ".", "-c", "user.name=test", "-c", "user.email=test@example.com"}
	run("..", append(git, "add", ".")...)
	run("..", append(git, "commit", "-m", "snapshot")...)

	install := func(query string) (version string) {
		t.Helper()
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS("testdata/install")); err != nil {
			t.Fatal(err)
		}
		get, want := []string{goCommand, "get"}, []string{}
		for _, name := range []string{"jetstream", "kafka", "rabbitmq", "redisstream", "sqlqueue"} {
			get = append(get, module+"/outbox/"+name+"@"+query)
			want = append(want, name+`: publish on "orders": the client is closed`)
		}
		run(dir, goCommand, "mod", "init", "example.com/install")
		run(dir, get...)
		if got := run(dir, goCommand, "run", "."); got != strings.Join(want, "\n") {
			t.Errorf("the program printed:\n%s", got)
		}
		return run(dir, goCommand, "list", "-m", "-f", "{{.Version}}", module)
	}
	t.Setenv("GONOPROXY", module)
	version := install("latest")

	// Serve the zip that the go command made, and remove all other copies. The compiled packages stay cached.
	download := filepath.Join(cache, "cache/download", module)
	err := errors.Join(os.CopyFS(filepath.Join(proxy, module), os.DirFS(download)), os.RemoveAll(download),
		os.RemoveAll(filepath.Join(cache, module+"@"+version)), os.RemoveAll(filepath.Join(cache, "cache/vcs")), os.RemoveAll(repository))
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("GONOPROXY", "none")
	install(version)
}
