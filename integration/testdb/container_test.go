package testdb_test

import (
	"testing"

	docker "github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/testcontainers/testcontainers-go"

	"github.com/daybook-go/daybook/internal/testkit/pgcontainer"
)

func TestContainerHasRandomPasswordAndLoopbackPort(t *testing.T) {
	t.Parallel()
	passwords := map[string]bool{}
	for engine, want := range map[string]string{"localhost": "127.0.0.1", "127.0.0.1": "127.0.0.1", "remote.invalid": ""} {
		var request testcontainers.GenericContainerRequest
		for _, option := range pgcontainer.Options(engine) {
			if err := option.Customize(&request); err != nil {
				t.Fatal(err)
			}
		}
		password := request.Env["POSTGRES_PASSWORD"]
		if len(password) < 20 || passwords[password] {
			t.Errorf("%s: the password is short or reused", engine)
		}
		passwords[password] = true
		var config docker.HostConfig
		if request.HostConfigModifier != nil {
			request.HostConfigModifier(&config)
		}
		got := ""
		for _, binding := range config.PortBindings[network.MustParsePort("5432/tcp")] {
			got += binding.HostIP.String()
		}
		if got != want {
			t.Errorf("%s: bound to %q, want %q", engine, got, want)
		}
	}
}
