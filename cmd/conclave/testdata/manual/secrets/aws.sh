mkdir backups
conclave operator snapshot schedule set --every 1h --keep 5 --dir "$PWD/backups"
