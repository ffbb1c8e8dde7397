# The test's node has another data directory than the Debian package.
conclave() { command conclave "${@/#\/var\/lib\/conclave/$DATA_DIR}"; }
