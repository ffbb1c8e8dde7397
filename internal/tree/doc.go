// Package tree lets root read and replace files in directories that other users can change.
//
// Every operation is relative to a directory descriptor, and follows no symbolic link.
package tree
