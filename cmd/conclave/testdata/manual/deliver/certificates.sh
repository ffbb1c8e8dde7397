conclave ssh setup
