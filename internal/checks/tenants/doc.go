// Package tenants tests stores with tenants, and shards, through App.
package tenants
