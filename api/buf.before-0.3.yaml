# For `buf breaking` against 0.1.0 and 0.2.0, which had no package options for Java and C#.
version: v2
breaking:
  use: [FILE]
  except: [FILE_SAME_CSHARP_NAMESPACE, FILE_SAME_JAVA_MULTIPLE_FILES, FILE_SAME_JAVA_OUTER_CLASSNAME, FILE_SAME_JAVA_PACKAGE]
