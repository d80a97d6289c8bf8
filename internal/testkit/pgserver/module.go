package pgserver

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// maxNameBytes is PostgreSQL's limit for the name of a database.
const maxNameBytes = 63

// ModuleDatabase returns the name of the development database of the Go module in the working directory. Each module has
// its own, because two applications in one store would see each other's events. All directories outside a module share one.
func ModuleDatabase(ctx context.Context) string {
	var file struct{ Module struct{ Path string } }
	out, err := exec.CommandContext(ctx, "go", "mod", "edit", "-json").Output()
	if err != nil || json.Unmarshal(out, &file) != nil || file.Module.Path == "" {
		return DatabaseOf(persistentDatabase)
	}
	return DatabaseOf(file.Module.Path)
}

var notInName = regexp.MustCompile(`[^a-z0-9]+`)

// DatabaseOf returns the name of the development database of the module with the given path.
func DatabaseOf(module string) string {
	name := notInName.ReplaceAllString(strings.ToLower(module), "_")
	if slices.Contains([]string{persistentDatabase, "postgres", "template0", "template1"}, name) {
		return name + "_dev"
	}
	if len(name) > maxNameBytes {
		suffix := fmt.Sprintf("_%.4x", sha256.Sum256([]byte(module)))
		return name[:maxNameBytes-len(suffix)] + suffix
	}
	return name
}

// CreateDatabase returns the URL of another database on a local server, and creates that database if it is missing.
func CreateDatabase(ctx context.Context, serverURL, name string) (string, error) {
	if err := ensureDatabase(ctx, serverURL, name); err != nil {
		return "", fmt.Errorf("pgserver: create database %q: %w", name, err)
	}
	return withDatabase(serverURL, name), nil
}

func withDatabase(serverURL, name string) string {
	u, _ := url.Parse(serverURL) // localURL has made it
	u.Path = "/" + name
	return u.String()
}

func hasDatabase(ctx context.Context, conn *pgx.Conn, name string) (exists bool, err error) {
	err = conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1)`, name).Scan(&exists)
	return exists, err
}
