version: 2
updates:
  - package-ecosystem: npm
    directories: ["/", "/docs-website"]
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    groups:
      # Both architectures must bundle the same version of Node.
      node:
        patterns: ["node-linux-*"]
      development:
        dependency-type: development
        # cr-sqlite is compiled into the product, so its update needs a separate review.
        exclude-patterns: ["@vlcn.io/crsqlite"]
  - package-ecosystem: github-actions
    directories: ["/", "/.github/actions/*"]
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
