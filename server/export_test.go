package server

// Engines and Methods are the secrets engines and auth methods of a node.
var Engines, Methods = engines, methods
