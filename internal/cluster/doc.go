// Package cluster groups the mechanisms that members use to work together: membership, calling nodes,
// scheduling exchanges, purging modules, invalidating lists, and assessing the cluster's health.
package cluster
