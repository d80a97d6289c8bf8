// Package mirror tests mirrors against Meilisearch and Redis, which it starts on 127.0.0.1.
package mirror
