package effective

// IgnoreIndex makes the graph evaluate each of its secrets.
func (g *Graph) IgnoreIndex() error {
	all, err := g.Secrets()
	g.inventories = []mountSecrets{{secrets: all}}
	return err
}
