export BROWSER=browser
